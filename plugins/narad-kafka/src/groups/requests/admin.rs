//! ListGroups and DeleteGroups. A group exists while it has members or offsets, or while a topic has it as a share group.
//!
//! An id is one group. With offsets it is a consumer group, and deleting that leaves the `/v1` group of its name.

use std::collections::BTreeSet;

use kafka_protocol::{
    ResponseError,
    messages::{
        DeleteGroupsRequest, DeleteGroupsResponse, GroupId, ListGroupsRequest, ListGroupsResponse,
        delete_groups_response::DeletableGroupResult, list_groups_response::ListedGroup,
    },
};
use tokio::sync::OnceCell;

use crate::{
    context::Context,
    groups::{
        access::{Access, PREFIX, code_of, group_fault, topic_error},
        idle_shares::IdleShares,
        protocol::Group,
    },
    ids::text,
};

/// Lists the groups that this node coordinates. Clients ask each node.
pub(crate) async fn list_groups(context: &Context, request: ListGroupsRequest) -> ListGroupsResponse {
    // Sets, because a filter can be as long as the list of groups.
    let [states, types] = [&request.states_filter, &request.types_filter]
        .map(|filter| BTreeSet::from_iter(filter.iter().map(|wanted| wanted.trim().to_ascii_lowercase())));
    let passes = |filter: &BTreeSet<String>, value: &str| {
        filter.is_empty() || filter.contains(&value.to_ascii_lowercase())
    };
    match list(&context.quiet()).await {
        Ok(mut groups) => {
            groups.retain(|one| passes(&states, &one.group_state) && passes(&types, &one.group_type));
            ListGroupsResponse::default().with_groups(groups)
        }
        Err(error) => ListGroupsResponse::default().with_error_code(error.code()),
    }
}

async fn list(context: &Context) -> Result<Vec<ListedGroup>, ResponseError> {
    let stored = context.session.coordinated_names().await.map_err(group_fault)?;
    let mut ids: BTreeSet<_> =
        stored.iter().filter_map(|name| name.strip_prefix(PREFIX)).map(str::to_owned).collect();
    ids.extend(context.shared.groups.ids());
    let shares = IdleShares::load(context).await?;
    let mut groups = Vec::new();
    for id in BTreeSet::from_iter(ids.iter().chain(shares.ids())) {
        match listed(context, id, &shares).await {
            Ok(group) => groups.extend(group),
            Err(error @ ResponseError::CoordinatorNotAvailable) if ids.contains(id) => return Err(error),
            // The caller may not see it, or another node has it, which may be away.
            Err(_) => {}
        }
        tokio::task::coop::consume_budget().await;
    }
    Ok(groups)
}

async fn listed(
    context: &Context,
    id: &str,
    shares: &IdleShares,
) -> Result<Option<ListedGroup>, ResponseError> {
    let access = Access::open(context, id).await?;
    let has_offsets = !access.stored_topics().await?.is_empty();
    Ok(access.groups().read(id, |group| {
        let listed =
            ListedGroup::default().with_group_id(GroupId(text(id))).with_group_state(text(group.state()));
        let (kind, protocol_type) = if has_offsets || group.has_members() {
            (group.kind(), group.protocol_type())
        } else {
            shares.topics(&context.session, id).ok()?;
            ("share", "share")
        };
        Some(listed.with_group_type(text(kind)).with_protocol_type(text(protocol_type)))
    }))
}

pub(crate) async fn delete_groups(context: &Context, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut results = Vec::new();
    let shares = OnceCell::new();
    for id in request.groups_names {
        let code = code_of(&delete(context, &id, &shares).await);
        results.push(DeletableGroupResult::default().with_group_id(id).with_error_code(code));
    }
    DeleteGroupsResponse::default().with_results(results)
}

async fn delete(context: &Context, id: &str, shares: &OnceCell<IdleShares>) -> Result<(), ResponseError> {
    let access = Access::open(context, id).await?;
    if access.groups().read(id, Group::has_members) || access.coordinator.has_pending() {
        return Err(ResponseError::NonEmptyGroup);
    }
    let topics = access.stored_topics().await?;
    if topics.is_empty() {
        return shares
            .get_or_try_init(|| IdleShares::load(context))
            .await?
            .delete(&context.session, id)
            .await;
    }
    for topic in &topics {
        let remove = async {
            let partitions = access.coordinator.positions(topic).await?.into_keys();
            let removals = partitions.map(|partition| (partition, None)).collect();
            access.coordinator.store_positions(topic, removals).await
        };
        match remove.await.map_err(topic_error) {
            Ok(()) | Err(ResponseError::UnknownTopicOrPartition) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
