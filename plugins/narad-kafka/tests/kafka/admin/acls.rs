//! DescribeAcls.

use kafka_protocol::{
    ResponseError::{ClusterAuthorizationFailed, SecurityDisabled},
    messages::DescribeAclsRequest,
};
use narad_broker::Action;

use super::requests::error;
use crate::rig::{Bed, Client, text};

fn everything() -> DescribeAclsRequest {
    DescribeAclsRequest::default()
        .with_resource_type_filter(1)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(1)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1)
}

/// Returns each ACL as its resource, type of pattern, principal and operation.
async fn list(client: &mut Client, filter: DescribeAclsRequest) -> Vec<String> {
    let mut all = Vec::new();
    for resource in client.call(3, filter).await.resources {
        let (name, pattern) = (resource.resource_name, resource.pattern_type);
        all.extend(
            resource.acls.iter().map(|acl| format!("{name} {pattern} {} {}", acl.principal, acl.operation)),
        );
    }
    all
}

#[tokio::test]
async fn ka_71_an_admin_sees_the_grants_as_acls_through_each_filter() {
    let bed = Bed::start_secure().await;
    bed.broker.seed_root(Some("root".into())).await.unwrap();
    let mut ann = bed.user("ann", &[(Action::Produce, "orders"), (Action::Consume, "or*")]).await;
    let mut admin = bed.client().await;
    admin.log_in("admin", "root").await;
    let all = ["* 3 User:admin 2", "or 4 User:ann 3", "orders 3 User:ann 4", "kafka-cluster 3 User:admin 2"];
    let named = |name| everything().with_resource_name_filter(Some(text(name)));

    for (filter, expected) in [
        (everything(), &all[..]),
        (everything().with_resource_type_filter(2), &all[..3]),
        (everything().with_principal_filter(Some(text("User:ann"))), &all[1..3]),
        (everything().with_operation(3), &all[1..2]),
        (everything().with_pattern_type_filter(4), &all[1..2]),
        (everything().with_permission_type(2), &[]),
        (named("orders"), &all[2..3]),
        (named("origins").with_pattern_type_filter(2), &all[..2]),
    ] {
        assert_eq!(list(&mut admin, filter.clone()).await, expected, "{filter:?}");
    }
    assert_eq!(error(ann.call(3, everything()).await.error_code), Some(ClusterAuthorizationFailed));
}

#[tokio::test]
async fn ka_71_without_security_there_are_no_acls() {
    let bed = Bed::start().await;

    let answer = bed.client().await.call(1, everything()).await;

    assert_eq!(error(answer.error_code), Some(SecurityDisabled));
}
