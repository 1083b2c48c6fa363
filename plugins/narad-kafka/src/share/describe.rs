//! ShareGroupDescribe: the members of a group. A group without members exists while a topic has it.

use std::collections::BTreeSet;

use kafka_protocol::{
    ResponseError,
    messages::{
        ShareGroupDescribeRequest, ShareGroupDescribeResponse,
        share_group_describe_response::{self as response, DescribedGroup, TopicPartitions},
    },
};

use super::{
    coordinator::{check_rights, coordinate},
    members::{Member, Members},
    name::Name,
};
use crate::{
    context::Context,
    fault::{Fault, Result},
    groups::group_fault,
    ids::{text, topic_name},
};

/// Kafka's name of the assignor of share groups.
const ASSIGNOR: &str = "simple";
/// The bits of the operations READ and DESCRIBE.
const READ_AND_DESCRIBE: i32 = 1 << 3 | 1 << 8;

pub(crate) async fn describe(
    context: &Context,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let mut groups = Vec::new();
    for id in BTreeSet::from_iter(request.group_ids) {
        let group = match describe_one(context, &id).await {
            Ok(group) if request.include_authorized_operations => {
                group.with_authorized_operations(READ_AND_DESCRIBE)
            }
            Ok(group) => group,
            Err(fault) => {
                DescribedGroup::default().with_error_code(fault.code()).with_error_message(fault.message())
            }
        };
        groups.push(group.with_group_id(id));
    }
    ShareGroupDescribeResponse::default().with_groups(groups)
}

async fn describe_one(context: &Context, id: &str) -> Result<DescribedGroup> {
    let name = Name::new(id)?;
    coordinate(context, &name).await?;
    let group = DescribedGroup::default().with_assignor_name(text(ASSIGNOR));
    let with_members = |members: &Members| {
        check_rights(&context.session, members.topics())?;
        Ok(group
            .clone()
            .with_group_state(text("Stable"))
            .with_group_epoch(members.epoch)
            .with_assignment_epoch(members.epoch)
            .with_members(members.by_id.iter().map(|(id, member)| described(id, member)).collect()))
    };
    if let Some(described) = context.shared.share.with(&name, with_members) {
        return described;
    }
    if name.topics(&context.session).await.map_err(group_fault)?.is_empty() {
        return Err(Fault::new(ResponseError::GroupIdNotFound, format!("no topic has the share group {id}")));
    }
    Ok(group.with_group_state(text("Empty")))
}

fn described(id: &str, member: &Member) -> response::Member {
    let profile = &member.profile;
    let topics = profile.assignment.iter().map(|(name, &(id, count))| {
        let topic = TopicPartitions::default().with_topic_id(id).with_topic_name(topic_name(name));
        topic.with_partitions((0..count.cast_signed()).collect())
    });
    response::Member::default()
        .with_member_id(text(id))
        .with_rack_id(profile.rack.as_deref().map(text))
        .with_member_epoch(member.epoch)
        .with_client_id(text(&profile.client_id))
        .with_client_host(text(&profile.host))
        .with_subscribed_topic_names(profile.topics.iter().map(|name| topic_name(name)).collect())
        .with_assignment(response::Assignment::default().with_topic_partitions(topics.collect()))
}
