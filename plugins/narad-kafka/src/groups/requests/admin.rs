//! ListGroups and DeleteGroups. A group exists while it has members or offsets.

use std::collections::BTreeSet;

use kafka_protocol::{
    ResponseError,
    messages::{
        DeleteGroupsRequest, DeleteGroupsResponse, GroupId, ListGroupsRequest, ListGroupsResponse,
        delete_groups_response::DeletableGroupResult, list_groups_response::ListedGroup,
    },
};

use crate::{
    context::Context,
    groups::{
        access::{Access, PREFIX, code_of, group_fault, topic_error},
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
    match list(context).await {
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
    let mut groups = Vec::new();
    for id in &ids {
        match listed(context, id).await {
            Ok(group) => groups.extend(group),
            Err(error @ ResponseError::CoordinatorNotAvailable) => return Err(error),
            // The caller may not see it, or another node has it by now.
            Err(_) => {}
        }
        tokio::task::coop::consume_budget().await;
    }
    Ok(groups)
}

async fn listed(context: &Context, id: &str) -> Result<Option<ListedGroup>, ResponseError> {
    let access = Access::open(context, id).await?;
    let has_offsets = !access.stored_topics().await?.is_empty();
    Ok(access.groups().read(id, |group| {
        let listed = ListedGroup::default()
            .with_group_id(GroupId(text(id)))
            .with_group_type(text(group.kind()))
            .with_protocol_type(text(group.protocol_type()))
            .with_group_state(text(group.state()));
        (has_offsets || group.has_members()).then_some(listed)
    }))
}

pub(crate) async fn delete_groups(context: &Context, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut results = Vec::new();
    for id in request.groups_names {
        let code = code_of(&delete(context, &id).await);
        results.push(DeletableGroupResult::default().with_group_id(id).with_error_code(code));
    }
    DeleteGroupsResponse::default().with_results(results)
}

async fn delete(context: &Context, id: &str) -> Result<(), ResponseError> {
    let access = Access::open(context, id).await?;
    if access.groups().read(id, Group::has_members) {
        return Err(ResponseError::NonEmptyGroup);
    }
    let topics = access.stored_topics().await?;
    if topics.is_empty() {
        return Err(ResponseError::GroupIdNotFound);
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
