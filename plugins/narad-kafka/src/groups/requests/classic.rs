//! JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

use std::{collections::BTreeSet, ops::RangeInclusive, time::Duration};

use bytes::Bytes;
use kafka_protocol::{
    ResponseError,
    messages::{
        HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
        LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
        join_group_response::JoinGroupResponseMember, leave_group_response::MemberResponse,
    },
};
use tokio::time::Instant;

use crate::{
    context::Context,
    groups::{
        access::{Access, code_of},
        classic::{Answer, Group, Join, JoinRefusal, Joined, Protocol, Synced},
        embedded,
        member::{MAX_MEMBER_BYTES, MAX_NAME_BYTES, Sender},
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
        Err(JoinRefusal::Error(error)) => return refusal(error).with_member_id(request.member_id),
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
    let joined = access.groups().admit(&access, |group, now| Some(group.classic()?.join(now, join)));
    let answer =
        joined.await.map_err(ResponseError::from)?.ok_or(ResponseError::InconsistentGroupProtocol)?;
    wait(context, answer).await
}

/// Checks the limits, and copies what the member keeps.
fn join_of(access: &Access<'_>, request: &JoinGroupRequest) -> Result<Join, ResponseError> {
    if !SESSION_MS.contains(&request.session_timeout_ms) {
        return Err(ResponseError::InvalidSessionTimeout);
    }
    let names = request.protocols.iter().map(|protocol| &protocol.name);
    let mut names = names.chain(&request.group_instance_id).chain([&request.protocol_type]);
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
        is_inherited: access.groups().member_ids.is_inherited(&request.member_id),
        new_id: access.groups().member_ids.make(name),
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
        Err(error) => SyncGroupResponse::default().with_error_code(error.code()),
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
    let answer = as_member(&access, |group, now| Ok(group.sync(now, sender, expected, assignments)))?;
    wait(context, answer).await
}

pub(crate) async fn heartbeat(context: &Context, request: HeartbeatRequest) -> HeartbeatResponse {
    let sender = Sender::new(&request.member_id, request.group_instance_id.as_deref(), request.generation_id);
    let access = Access::open(context, &request.group_id).await.map_err(ResponseError::from);
    let outcome = access.and_then(|access| {
        if access.groups().is_left_over(access.id, sender.member_id) {
            return Err(ResponseError::RebalanceInProgress);
        }
        as_member(&access, |group, now| group.heartbeat(now, sender))
    });
    HeartbeatResponse::default().with_error_code(code_of(&outcome))
}

pub(crate) async fn leave_group(context: &Context, request: LeaveGroupRequest) -> LeaveGroupResponse {
    let access = match Access::open(context, &request.group_id).await {
        Ok(access) => access,
        Err(fault) => return LeaveGroupResponse::default().with_error_code(fault.code()),
    };
    let leave = |member_id: &str, instance_id: Option<&str>| {
        code_of(&as_member(&access, |group, now| group.leave(now, member_id, instance_id)))
    };
    if context.version < 3 {
        return LeaveGroupResponse::default().with_error_code(leave(&request.member_id, None));
    }
    let members = request.members.into_iter().map(|member| {
        MemberResponse::default()
            .with_error_code(leave(&member.member_id, member.group_instance_id.as_deref()))
            .with_member_id(member.member_id)
            .with_group_instance_id(member.group_instance_id)
    });
    LeaveGroupResponse::default().with_members(members.collect())
}

/// Runs the request of a member. A group of another kind does not know that member.
fn as_member<T>(
    access: &Access<'_>,
    request: impl FnOnce(&mut Group, Instant) -> Result<T, ResponseError>,
) -> Result<T, ResponseError> {
    access
        .groups()
        .update(access.id, |group, now| request(group.classic().ok_or(ResponseError::UnknownMemberId)?, now))
}

/// Waits for the other members. If the shard leaves or the shutdown begins, the client must look for its coordinator.
async fn wait<T, E: From<ResponseError>>(context: &Context, answer: Answer<T, E>) -> Result<T, E> {
    tokio::select! {
        biased;
        answer = answer => answer.unwrap_or_else(|_| Err(ResponseError::NotCoordinator.into())),
        () = context.connection.ended() => Err(ResponseError::NotCoordinator.into()),
    }
}
