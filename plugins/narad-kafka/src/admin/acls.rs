//! DescribeAcls: shows the grants of all users as Kafka's ACLs.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::{
    ResponseError,
    messages::{
        DescribeAclsRequest, DescribeAclsResponse,
        describe_acls_response::{AclDescription, DescribeAclsResource},
    },
    protocol::StrBytes,
};
use narad_broker::{Action, BrokerError, User};

use crate::{
    context::Context,
    fault::{Fault, Result},
    ids::text,
};

/// In each field of a filter, this passes all.
const ANY: i8 = 1;
/// The types of resources.
const TOPIC: i8 = 2;
const CLUSTER: i8 = 4;
/// The types of patterns. `MATCH` asks for all that apply to a name.
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
/// The operations.
const ALL: i8 = 2;
const READ: i8 = 3;
const WRITE: i8 = 4;
const CREATE: i8 = 5;
const DESCRIBE: i8 = 8;
/// The permission of each grant.
const ALLOW: i8 = 3;
/// Stands for each name and each host.
const WILDCARD: &str = "*";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Resource<'a> {
    kind: i8,
    name: &'a str,
    pattern: i8,
}

impl<'a> Resource<'a> {
    fn of_grant(pattern: &'a str) -> Self {
        match pattern.strip_suffix('*').filter(|prefix| !prefix.is_empty()) {
            Some(name) => Self { kind: TOPIC, name, pattern: PREFIXED },
            None => Self { kind: TOPIC, name: pattern, pattern: LITERAL },
        }
    }

    fn passes(self, filter: &DescribeAclsRequest) -> bool {
        let is_named = filter.resource_name_filter.as_deref().is_none_or(|name| {
            match (filter.pattern_type_filter, self.pattern) {
                (MATCH, PREFIXED) => name.starts_with(self.name),
                (MATCH, _) => [name, WILDCARD].contains(&self.name),
                _ => name == self.name,
            }
        });
        is_named
            && [ANY, self.kind].contains(&filter.resource_type_filter)
            && [ANY, MATCH, self.pattern].contains(&filter.pattern_type_filter)
    }
}

/// Returns each resource and operation that `user` has a right to.
fn rights(user: &User) -> Vec<(Resource<'_>, i8)> {
    if user.root || user.grants.iter().any(|grant| grant.action == Action::Admin) {
        let cluster = Resource { kind: CLUSTER, name: "kafka-cluster", pattern: LITERAL };
        return vec![(cluster, ALL), (Resource::of_grant(WILDCARD), ALL)];
    }
    let operation = |action| match action {
        Action::Produce => WRITE,
        Action::Consume => READ,
        Action::Create => CREATE,
        Action::Monitor => DESCRIBE,
        Action::Admin => ALL,
    };
    let patterns = user.grants.iter().flat_map(|grant| grant.patterns.iter().map(|one| (one, grant.action)));
    patterns.map(|(pattern, action)| (Resource::of_grant(pattern), operation(action))).collect()
}

pub(crate) async fn describe_acls(context: &Context, request: DescribeAclsRequest) -> DescribeAclsResponse {
    let response = DescribeAclsResponse::default();
    match users(context).await {
        Ok(users) => response.with_error_message(None).with_resources(described(&users, &request)),
        Err(fault) => response.with_error_code(fault.code()).with_error_message(fault.message()),
    }
}

async fn users(context: &Context) -> Result<Vec<User>> {
    if context.shared.broker.guest().is_some() {
        return Err(Fault::new(ResponseError::SecurityDisabled, "security is off, so no grants apply"));
    }
    context.session.users().await.map_err(|error| match error {
        BrokerError::Forbidden(_) => Fault::new(ResponseError::ClusterAuthorizationFailed, error.to_string()),
        other => other.into(),
    })
}

fn described(users: &[User], filter: &DescribeAclsRequest) -> Vec<DescribeAclsResource> {
    let passes =
        |wanted: &Option<StrBytes>, value: &str| wanted.as_deref().is_none_or(|wanted| wanted == value);
    if !passes(&filter.host_filter, WILDCARD) || ![ANY, ALLOW].contains(&filter.permission_type) {
        return Vec::new();
    }
    let mut resources: BTreeMap<Resource<'_>, BTreeSet<(String, i8)>> = BTreeMap::new();
    for user in users {
        let principal = format!("User:{}", user.name);
        for (resource, operation) in rights(user) {
            if passes(&filter.principal_filter, &principal)
                && [ANY, operation].contains(&filter.operation)
                && resource.passes(filter)
            {
                resources.entry(resource).or_default().insert((principal.clone(), operation));
            }
        }
    }
    let acl = |(principal, operation): (String, i8)| {
        AclDescription::default()
            .with_principal(principal.into())
            .with_host(text(WILDCARD))
            .with_operation(operation)
            .with_permission_type(ALLOW)
    };
    let described = resources.into_iter().map(|(resource, acls)| {
        DescribeAclsResource::default()
            .with_resource_type(resource.kind)
            .with_resource_name(text(resource.name))
            .with_pattern_type(resource.pattern)
            .with_acls(acls.into_iter().map(acl).collect())
    });
    described.collect()
}
