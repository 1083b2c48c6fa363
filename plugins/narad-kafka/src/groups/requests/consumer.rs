//! ConsumerGroupHeartbeat, with which a member of KIP-848 joins, stays and leaves.

use std::time::Duration;

use kafka_protocol::{
    ResponseError,
    messages::{
        ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
        consumer_group_heartbeat_response::{Assignment, TopicPartitions},
    },
};

use super::subscription;
use crate::{
    budget::{FULL, FULL_REASON},
    context::Context,
    fault::{Fault, Result},
    groups::{
        access::Access,
        consumer::{Assignor, Heartbeat, Reply, by_topic},
        member::{MAX_MEMBER_BYTES, MAX_NAME_BYTES, Sender, new_id},
    },
};

pub(crate) async fn consumer_group_heartbeat(
    context: &Context,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    // From version 1 on, the client makes its id.
    let needs_id = context.version == 0 && request.member_epoch == 0 && request.member_id.is_empty();
    let member_id = if needs_id { new_id(&context.client_id) } else { request.member_id.to_string() };
    let answer = ConsumerGroupHeartbeatResponse::default();
    let reply = match heartbeat(context, &member_id, &request).await {
        Ok(reply) => reply,
        Err(fault) => return answer.with_error_code(fault.code()).with_error_message(fault.message()),
    };
    let assignment = reply.assignment.map(|partitions| {
        let topics = by_topic(&partitions).into_iter();
        let topics =
            topics.map(|(id, all)| TopicPartitions::default().with_topic_id(id).with_partitions(all));
        Assignment::default().with_topic_partitions(topics.collect())
    });
    answer
        .with_member_id(Some(member_id.into()))
        .with_member_epoch(reply.epoch)
        .with_heartbeat_interval_ms(reply.interval.as_millis().try_into().unwrap_or(i32::MAX))
        .with_assignment(assignment)
}

async fn heartbeat(
    context: &Context,
    member_id: &str,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<Reply> {
    let access = Access::unchecked(context, &request.group_id).await?;
    if let Some(mistake) = mistake_in(member_id, request) {
        return Err(Fault::new(ResponseError::InvalidRequest, mistake));
    }
    let assignor = request.server_assignor.as_deref().map(assignor_named).transpose()?;
    let subscription = subscription::changed(&access, member_id, request).await?;
    let topics = subscription.as_ref().map(|new| new.topic_names().cloned().collect());
    access.check(topics.as_ref()).await?;
    if request.member_epoch > 0 && subscription.is_none() {
        subscription::renew(&access, member_id).await?;
    }
    let owned = request.topic_partitions.as_ref().map(|topics| {
        topics.iter().flat_map(|topic| topic.partitions.iter().map(|&one| (topic.topic_id, one))).collect()
    });
    let beat = Heartbeat {
        sender: Sender::new(member_id, request.instance_id.as_deref(), request.member_epoch),
        client: access.client(),
        rack_id: request.rack_id.as_deref(),
        rebalance_timeout: u64::try_from(request.rebalance_timeout_ms).ok().map(Duration::from_millis),
        subscription,
        assignor,
        owned,
    };
    let outcome = match request.member_epoch {
        0 => access.groups().admit(&access, |group, now| group.heartbeat(now, beat)).await?,
        _ => access.groups().update(access.id, |group, now| group.heartbeat(now, beat)),
    };
    access.store_members().await?;
    outcome.map_err(|error| Fault::new(error, reason_of(error)))
}

fn assignor_named(name: &str) -> Result<Assignor> {
    let unknown = || Fault::new(ResponseError::UnsupportedAssignor, "the assignors are uniform and range");
    Assignor::named(name).ok_or_else(unknown)
}

/// Says what makes a request invalid.
fn mistake_in(member_id: &str, request: &ConsumerGroupHeartbeatRequest) -> Option<&'static str> {
    let ids = [Some(member_id), request.instance_id.as_deref(), request.rack_id.as_deref()];
    let names = request.subscribed_topic_names.as_ref();
    // The size of a name in memory counts too.
    let bytes: usize =
        names.into_iter().flatten().map(|name| name.len().saturating_add(size_of::<String>())).sum();
    let has_partitions = request.topic_partitions.iter().flatten().any(|topic| !topic.partitions.is_empty());
    Some(match request.member_epoch {
        _ if ids.into_iter().flatten().any(|id| !(1..=MAX_NAME_BYTES).contains(&id.len())) => {
            "a member id, an instance id and a rack have 1 to 1024 bytes"
        }
        _ if bytes > MAX_MEMBER_BYTES => "the subscribed topics have more than 1 MiB",
        ..-2 => "the member epoch is below -2",
        -2 if request.instance_id.is_none() => "only a static member can leave with the epoch -2",
        0 if request.rebalance_timeout_ms < 0 => "a member that joins must name its rebalance timeout",
        0 if has_partitions => "a member that joins has no partitions",
        0 if names.is_none() && request.subscribed_topic_regex.is_none() => {
            "a member that joins must name topics or a regular expression"
        }
        _ => return None,
    })
}

fn reason_of(error: ResponseError) -> &'static str {
    match error {
        ResponseError::UnknownMemberId => {
            "the group has no such member; give up all partitions and join again"
        }
        ResponseError::FencedMemberEpoch => {
            "the member has another epoch; give up all partitions and join again"
        }
        ResponseError::FencedInstanceId => "another member has taken this instance id",
        ResponseError::UnreleasedInstanceId => "a member with this instance id is still in the group",
        ResponseError::GroupMaxSizeReached => "a group has at most 1000 members",
        ResponseError::GroupIdNotFound => {
            "this is a share group, or its classic members are no consumers or have an assignor with data of its own"
        }
        FULL => FULL_REASON,
        _ => "the heartbeat is refused",
    }
}
