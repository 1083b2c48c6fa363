//! ShareGroupHeartbeat: assigns each member all partitions of its topics.

use std::sync::Arc;

use kafka_protocol::{
    ResponseError,
    messages::{
        ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
        share_group_heartbeat_response::{self as response, TopicPartitions},
    },
};
use narad_broker::{BrokerError, ErrorKind};

use super::{
    coordinator::coordinate,
    members::{Assignment, JOIN, LEAVE, MAX_TEXT_BYTES, Profile},
    name::Name,
    sessions::check_member_id,
    settings::GroupSettings,
};
use crate::{
    context::Context,
    fault::{Fault, Result},
    ids,
};

const INTERVAL_MS: i32 = 3000;
/// The most topics of a member.
const MAX_TOPICS: usize = 1000;

pub(crate) async fn heartbeat(
    context: &Context,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    answer(context, request).await.unwrap_or_else(|fault| {
        ShareGroupHeartbeatResponse::default()
            .with_error_code(fault.code())
            .with_error_message(fault.message())
    })
}

async fn answer(
    context: &Context,
    request: ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse> {
    let name = Name::new(&request.group_id)?;
    check(&request)?;
    let coordinator = coordinate(context, &name).await?;
    let groups = &context.shared.share;
    let answer = ShareGroupHeartbeatResponse::default().with_member_id(Some(request.member_id.clone()));
    if request.member_epoch == LEAVE {
        groups.leave(&context.session, &name, &request.member_id)?;
        return Ok(answer.with_member_epoch(LEAVE));
    }

    let mut profile = groups.profile(context, &name, &request)?;
    profile.assignment = assign(context, &name, &profile).await?;
    let assignment = assignment_of(&profile.assignment);
    let epoch = groups.beat(&context.shared, coordinator, &name, &request, profile)?;

    let is_news = epoch != request.member_epoch || request.subscribed_topic_names.is_some();
    Ok(answer
        .with_member_epoch(epoch)
        .with_heartbeat_interval_ms(INTERVAL_MS)
        .with_assignment(is_news.then_some(assignment)))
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

/// Returns all partitions of the member's topics. A topic is assigned only once it has the group, and so a start.
async fn assign(context: &Context, name: &Name, profile: &Profile) -> Result<Assignment> {
    let mut assignment = Assignment::new();
    for topic in &profile.topics {
        let prepare = async {
            let found = context.session.shared_topic(topic).await?;
            if !name.is_in(&context.session, topic).await? {
                Box::pin(create_group(context, name, topic)).await?;
            }
            Ok::<_, BrokerError>(found)
        };
        match prepare.await {
            Ok(found) => {
                _ = assignment
                    .insert(Arc::clone(&found.name), (ids::topic_id(&found), found.settings.partitions))
            }
            Err(BrokerError::NoTopic(_) | BrokerError::TopicName(_)) => {}
            // The next heartbeat tries again. Meanwhile the member reads its other topics.
            Err(error) if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Failed) => {
                tracing::warn!(group = name.id(), topic, %error, "a share group cannot begin to read a topic yet");
                let old = profile.assignment.get_key_value(topic.as_str());
                assignment.extend(old.map(|(topic, old)| (Arc::clone(topic), *old)));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(assignment)
}

async fn create_group(context: &Context, name: &Name, topic: &str) -> Result<(), BrokerError> {
    let start = GroupSettings::load(&context.session, name).await?.start(context.shared.broker.unix_ms());
    match context.session.consumer(topic)?.create_group(name.id(), start).await {
        Err(BrokerError::GroupExists { .. }) => Ok(()),
        created => created.map(drop),
    }
}

fn assignment_of(assignment: &Assignment) -> response::Assignment {
    let topics = assignment.values().map(|&(id, count)| {
        TopicPartitions::default().with_topic_id(id).with_partitions((0..count.cast_signed()).collect())
    });
    response::Assignment::default().with_topic_partitions(topics.collect())
}
