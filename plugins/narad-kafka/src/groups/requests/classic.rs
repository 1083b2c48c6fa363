//! JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    time::Duration,
};

use bytes::Bytes;
use kafka_protocol::{
    ResponseError,
    messages::{
        HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
        LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
        join_group_response::JoinGroupResponseMember, leave_group_response::MemberResponse,
    },
};

use super::subscription;
use crate::{
    context::Context,
    groups::{
        access::{Access, code_of},
        classic::{Answer, Join, JoinRefusal, Joined, Protocol, Synced, ready},
        consumer::{Interest, Partitions, Subscription},
        embedded,
        member::{MAX_MEMBER_BYTES, MAX_MEMBERS, MAX_NAME_BYTES, Sender, new_id},
        protocol::Group,
    },
    ids::text,
};

/// The session timeouts that a member may ask for, in milliseconds.
const SESSION_MS: RangeInclusive<i32> = 1000..=30 * 60_000;
/// The most protocols that a member may offer. The group compares them with those of each other member.
const MAX_PROTOCOLS: usize = 32;

pub(crate) async fn join_group(context: &Context, request: JoinGroupRequest) -> JoinGroupResponse {
    let refusal = |error: ResponseError| {
        let no_protocol = (context.version < 7).then(|| text(""));
        JoinGroupResponse::default().with_error_code(error.code()).with_protocol_name(no_protocol)
    };
    let joined = match join(context, &request).await {
        Ok(joined) => joined,
        Err(JoinRefusal::IdRequired(id)) => {
            return refusal(ResponseError::MemberIdRequired).with_member_id(id.into());
        }
        Err(JoinRefusal::Error(error)) => return refusal(retriable(error)).with_member_id(request.member_id),
    };
    let members = joined.members.into_iter().map(|(id, instance_id, metadata)| {
        JoinGroupResponseMember::default()
            .with_member_id(id.into())
            .with_group_instance_id(instance_id.map(Into::into))
            .with_metadata(metadata)
    });
    JoinGroupResponse::default()
        .with_generation_id(joined.generation)
        .with_protocol_type(Some(request.protocol_type))
        .with_protocol_name(Some(joined.protocol.into()))
        .with_leader(joined.leader.into())
        .with_skip_assignment(joined.skips_assignment)
        .with_member_id(joined.member_id.into())
        .with_members(members.collect())
}

async fn join(context: &Context, request: &JoinGroupRequest) -> Result<Joined, JoinRefusal> {
    let access = Access::unchecked(context, &request.group_id).await.map_err(ResponseError::from)?;
    let join = join_of(&access, request)?;
    // A member that is no consumer needs the grant for the group's id instead of those for topics.
    let id = BTreeSet::from([access.id.to_owned()]);
    let own = if join.protocol_type == embedded::CONSUMER { &join.topics } else { &id };
    access.check(Some(own)).await.map_err(ResponseError::from)?;
    let mut in_mixed = None;
    if access.groups().read(access.id, |group| group.as_consumer().is_some()) {
        in_mixed = Some(look_up(&access, &join).await?);
    }
    let joined = access.groups().admit(&access, |group, now| match (group, in_mixed) {
        (Group::Classic(group), _) => group.join(now, join),
        (Group::Consumer(group), Some((subscription, owned))) => {
            ready(group.join(now, join, subscription, owned))
        }
        // The group has just changed its protocol.
        (Group::Consumer(_), None) => ready(Err(ResponseError::RebalanceInProgress.into())),
        (Group::Share(_), _) => ready(Err(ResponseError::InconsistentGroupProtocol.into())),
    });
    let joined = wait(context, joined.await.map_err(ResponseError::from)?).await?;
    // The answer gives no partition. But a coordinator that knew only the predecessor would fence a static member.
    if request.group_instance_id.is_some() {
        access.store_members().await.map_err(ResponseError::from)?;
    }
    Ok(joined)
}

/// Returns what a group of KIP-848 must know of a classic member: its topics, and the partitions that it still reads.
async fn look_up(access: &Access<'_>, join: &Join) -> Result<(Subscription, Partitions), ResponseError> {
    let subscription =
        subscription::to(access, Interest { names: join.topics.clone(), regex: String::new() }).await?;
    let metadata = join.protocols.iter().map(|protocol| &protocol.metadata);
    let mut by_name = BTreeMap::<&str, BTreeSet<i32>>::new();
    for (topic, partitions) in metadata.flat_map(|metadata| embedded::owned_partitions(metadata)) {
        by_name.entry(topic).or_default().extend(partitions.into_iter().map(u32::cast_signed));
    }
    // It may still read a topic that it no longer subscribes to.
    let names = by_name.keys().map(|&name| name.to_owned()).collect();
    let read = subscription::to(access, Interest { names, regex: String::new() }).await?;
    let mut owned = Partitions::new();
    for (&id, topic) in read.topics.iter() {
        let partitions = by_name.get(topic.name.as_str()).into_iter().flatten();
        owned.extend(partitions.filter(|one| (0..topic.partitions).contains(*one)).map(|&one| (id, one)));
    }
    Ok((subscription, owned))
}

/// Returns the error for JoinGroup and SyncGroup. There, sarama gives `COORDINATOR_NOT_AVAILABLE` to its program, and
/// Java `COORDINATOR_LOAD_IN_PROGRESS`. All clients try again after `NOT_COORDINATOR`.
fn retriable(error: ResponseError) -> ResponseError {
    if error == ResponseError::CoordinatorNotAvailable { ResponseError::NotCoordinator } else { error }
}

/// Checks the limits, and copies what the member keeps.
fn join_of(access: &Access<'_>, request: &JoinGroupRequest) -> Result<Join, ResponseError> {
    if !SESSION_MS.contains(&request.session_timeout_ms) {
        return Err(ResponseError::InvalidSessionTimeout);
    }
    let names = request.protocols.iter().map(|protocol| &protocol.name);
    let mut names =
        names.chain(&request.group_instance_id).chain([&request.protocol_type, &request.member_id]);
    let bytes: usize = request.protocols.iter().map(|protocol| protocol.metadata.len()).sum();
    if request.protocols.len() > MAX_PROTOCOLS
        || bytes > MAX_MEMBER_BYTES
        || names.any(|name| name.len() > MAX_NAME_BYTES)
    {
        return Err(ResponseError::InvalidRequest);
    }
    let protocols = request.protocols.iter().map(|protocol| Protocol {
        name: protocol.name.to_string(),
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    });
    let mut topics = BTreeSet::new();
    if &*request.protocol_type == embedded::CONSUMER {
        let named =
            request.protocols.iter().flat_map(|protocol| embedded::subscribed_topics(&protocol.metadata));
        topics.extend(named.map(str::to_owned));
    }
    let session_timeout = Duration::from_millis(request.session_timeout_ms.unsigned_abs().into());
    let name = request.group_instance_id.as_ref().unwrap_or(&access.context.client_id);
    Ok(Join {
        member_id: request.member_id.to_string(),
        new_id: new_id(name),
        instance_id: request.group_instance_id.as_deref().map(str::to_owned),
        client: access.client(),
        session_timeout,
        // Version 0 has none.
        rebalance_timeout: u64::try_from(request.rebalance_timeout_ms)
            .map_or(session_timeout, Duration::from_millis),
        protocol_type: request.protocol_type.to_string(),
        protocols: protocols.collect(),
        topics,
        version: access.context.version,
    })
}

pub(crate) async fn sync_group(context: &Context, request: SyncGroupRequest) -> SyncGroupResponse {
    match sync(context, &request).await {
        Ok(synced) => SyncGroupResponse::default()
            .with_protocol_type(Some(synced.protocol_type.into()))
            .with_protocol_name(Some(synced.protocol.into()))
            .with_assignment(synced.assignment),
        Err(error) => SyncGroupResponse::default().with_error_code(retriable(error).code()),
    }
}

async fn sync(context: &Context, request: &SyncGroupRequest) -> Result<Synced, ResponseError> {
    let access = Access::open(context, &request.group_id).await?;
    if request.assignments.iter().any(|one| one.assignment.len() > MAX_MEMBER_BYTES) {
        return Err(ResponseError::InvalidRequest);
    }
    let sender = Sender::new(&request.member_id, request.group_instance_id.as_deref(), request.generation_id);
    let expected = (request.protocol_type.as_deref(), request.protocol_name.as_deref());
    let assignments = request.assignments.iter().map(|one| (&*one.member_id, &*one.assignment));
    let answer = access.groups().update(access.id, |group, now| match group {
        Group::Classic(group) => group.sync(now, sender, expected, assignments),
        Group::Consumer(group) => ready(group.sync(now, sender, expected)),
        Group::Share(_) => ready(Err(ResponseError::UnknownMemberId)),
    });
    let synced = wait(context, answer).await;
    access.store_members().await?;
    synced
}

pub(crate) async fn heartbeat(context: &Context, request: HeartbeatRequest) -> HeartbeatResponse {
    let sender = Sender::new(&request.member_id, request.group_instance_id.as_deref(), request.generation_id);
    let beat = async {
        let access = Access::open(context, &request.group_id).await?;
        let outcome = access.groups().update(access.id, |group, now| match group {
            Group::Classic(group) => group.heartbeat(now, sender),
            Group::Consumer(group) => group.classic_heartbeat(now, sender),
            Group::Share(_) => Err(ResponseError::UnknownMemberId),
        });
        // A rebalance does not wait for the disk before it has an assignment.
        if outcome == Err(ResponseError::RebalanceInProgress) {
            outcome
        } else {
            access.confirm(outcome).await
        }
    };
    HeartbeatResponse::default().with_error_code(code_of(&beat.await))
}

pub(crate) async fn leave_group(context: &Context, request: LeaveGroupRequest) -> LeaveGroupResponse {
    leave(context, request)
        .await
        .unwrap_or_else(|error| LeaveGroupResponse::default().with_error_code(error.code()))
}

async fn leave(context: &Context, request: LeaveGroupRequest) -> Result<LeaveGroupResponse, ResponseError> {
    let access = Access::open(context, &request.group_id).await?;
    if request.members.len() > MAX_MEMBERS {
        return Err(ResponseError::InvalidRequest);
    }
    let listed =
        request.members.iter().map(|one| Sender::new(&one.member_id, one.group_instance_id.as_deref(), 0));
    let is_list = context.version >= 3;
    let leaving = if is_list { listed.collect() } else { vec![Sender::new(&request.member_id, None, 0)] };
    let outcomes = access.groups().update(access.id, |group, now| group.leave(now, &leaving));
    access.store_members().await?;
    if !is_list {
        return outcomes.into_iter().collect::<Result<(), _>>().map(|()| LeaveGroupResponse::default());
    }
    let members = request.members.into_iter().zip(outcomes).map(|(member, outcome)| {
        MemberResponse::default()
            .with_error_code(code_of(&outcome))
            .with_member_id(member.member_id)
            .with_group_instance_id(member.group_instance_id)
    });
    Ok(LeaveGroupResponse::default().with_members(members.collect()))
}

/// Waits for the other members. If the shard leaves or the shutdown begins, the client must look for its coordinator.
async fn wait<T, E: From<ResponseError>>(context: &Context, answer: Answer<T, E>) -> Result<T, E> {
    tokio::select! {
        biased;
        answer = answer => answer.unwrap_or_else(|_| Err(ResponseError::NotCoordinator.into())),
        () = context.connection.ended() => Err(ResponseError::NotCoordinator.into()),
    }
}
