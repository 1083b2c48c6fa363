//! ShareGroupHeartbeat: assigns each member all partitions of its topics.

use std::{collections::BTreeSet, sync::Arc};

use kafka_protocol::{
    ResponseError,
    messages::{
        ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
        share_group_heartbeat_response::{self as response, TopicPartitions},
    },
};
use narad_broker::{BrokerError, ErrorKind};

use crate::{
    context::Context,
    fault::{Fault, Result},
    groups::{
        access::Access,
        protocol::Group,
        share::{Assignment, JOIN, LEAVE, Profile, unknown_member},
    },
    ids,
    share::{Name, check_member_id},
};

const INTERVAL_MS: i32 = 3000;
/// The most topics of a member.
const MAX_TOPICS: usize = 1000;
/// The longest name of a topic or a rack.
const MAX_TEXT_BYTES: usize = 255;

pub(crate) async fn share_group_heartbeat(
    context: &Context,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    answer(context, &request).await.unwrap_or_else(|fault| {
        ShareGroupHeartbeatResponse::default()
            .with_error_code(fault.code())
            .with_error_message(fault.message())
    })
}

async fn answer(
    context: &Context,
    request: &ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse> {
    let name = Name::new(&request.group_id)?;
    check(request)?;
    let access = Access::unchecked(context, name.id()).await?;
    let named = request.subscribed_topic_names.as_ref();
    let topics = named.map(|topics| topics.iter().map(|topic| topic.to_string()).collect());
    access.check(topics.as_ref()).await?;
    let groups = access.groups();
    let answer = ShareGroupHeartbeatResponse::default().with_member_id(Some(request.member_id.clone()));
    if request.member_epoch == LEAVE {
        let left =
            groups.update(access.id, |group, _| group.share().map(|group| group.leave(&request.member_id)));
        return left.map(|()| answer.with_member_epoch(LEAVE)).ok_or_else(not_a_share_group);
    }

    let known = groups.read(access.id, |group| known_profile(group, request))?;
    let topics = topics.unwrap_or(known.topics);
    let profile = Profile {
        client: access.client(),
        rack: request.rack_id.as_deref().map(str::to_owned).or(known.rack),
        assignment: assign(context, &name, &topics, &known.assignment).await?,
        topics,
    };
    let assignment = assignment_of(&profile.assignment);
    let beat = |group: &mut Group, now| {
        group.share().ok_or_else(not_a_share_group)?.beat(
            &request.member_id,
            request.member_epoch,
            profile,
            now,
        )
    };
    let epoch = match request.member_epoch {
        JOIN => groups.admit(&access, beat).await??,
        _ => groups.update(access.id, beat)?,
    };

    let is_news = epoch != request.member_epoch || named.is_some();
    Ok(answer
        .with_member_epoch(epoch)
        .with_heartbeat_interval_ms(INTERVAL_MS)
        .with_assignment(is_news.then_some(assignment)))
}

pub(super) fn not_a_share_group() -> Fault {
    Fault::new(
        ResponseError::GroupIdNotFound,
        "this is no share group: it has the members of a consumer group",
    )
}

/// Returns what the group knows of the sender. That is nothing if it joins.
fn known_profile(group: &Group, request: &ShareGroupHeartbeatRequest) -> Result<Profile> {
    match group {
        Group::Classic(_) | Group::Consumer(_) if group.has_members() => Err(not_a_share_group()),
        _ if request.member_epoch == JOIN => Ok(Profile::default()),
        Group::Share(group) => Ok(group.get(&request.member_id, request.member_epoch)?.profile.clone()),
        _ => Err(unknown_member()),
    }
}

fn check(request: &ShareGroupHeartbeatRequest) -> Result<()> {
    check_member_id(&request.member_id)?;
    let topics = request.subscribed_topic_names.as_deref().unwrap_or_default();
    let mut texts = topics.iter().map(|topic| &topic.0).chain(&request.rack_id);
    let reason = if request.member_epoch < LEAVE {
        "a member epoch is at least -1".to_owned()
    } else if request.member_epoch == JOIN && topics.is_empty() {
        "a member that joins must name its topics".to_owned()
    } else if topics.len() > MAX_TOPICS || texts.any(|text| text.len() > MAX_TEXT_BYTES) {
        format!(
            "a member has at most {MAX_TOPICS} topics, and their names and its rack at most {MAX_TEXT_BYTES} bytes"
        )
    } else {
        return Ok(());
    };
    Err(Fault::new(ResponseError::InvalidRequest, reason))
}

/// Returns all partitions of `topics`. A topic is assigned only once it has the group, and so a start.
async fn assign(
    context: &Context,
    name: &Name,
    topics: &BTreeSet<String>,
    former: &Assignment,
) -> Result<Assignment> {
    let mut assignment = Assignment::new();
    for topic in topics {
        let prepare = async {
            let found = context.session.shared_topic(topic).await?;
            name.add_to(context, topic).await.map(|()| found)
        };
        match prepare.await {
            Ok(found) => {
                assignment
                    .insert(Arc::clone(&found.name), (ids::topic_id(&found), found.settings.partitions));
            }
            Err(BrokerError::NoTopic(_) | BrokerError::TopicName(_)) => {}
            // The next heartbeat tries again. Meanwhile the member reads its other topics.
            Err(error) if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Failed) => {
                tracing::warn!(group = name.id(), topic, %error, "a share group cannot begin to read a topic yet");
                let old = former.get_key_value(topic.as_str());
                assignment.extend(old.map(|(topic, old)| (Arc::clone(topic), *old)));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(assignment)
}

fn assignment_of(assignment: &Assignment) -> response::Assignment {
    let topics = assignment.values().map(|&(id, count)| {
        TopicPartitions::default().with_topic_id(id).with_partitions((0..count.cast_signed()).collect())
    });
    response::Assignment::default().with_topic_partitions(topics.collect())
}
