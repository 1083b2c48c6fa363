//! Finds the topics that a member of KIP-848 means (KA-90).

use kafka_protocol::{ResponseError, messages::ConsumerGroupHeartbeatRequest};
use narad_broker::{BrokerError, Session};
use regex::{Regex, RegexBuilder};

use crate::{
    fault::{Fault, Result},
    groups::{
        access::{Access, group_fault},
        consumer::{Subscription, Topic},
        protocol::Group,
    },
    ids::topic_id,
};

/// The longest regular expression, and the most memory of its compiled form.
const MAX_REGEX_BYTES: usize = 16 << 10;
const MAX_COMPILED_BYTES: usize = 1 << 20;

/// Returns the member's subscription with its topics. `None` if neither it nor the broker's metadata have changed.
pub(super) async fn renewed(
    access: &Access<'_>,
    member_id: &str,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<Option<Subscription>> {
    let session = &access.context.session;
    let version = access.groups().metadata_version(session);
    let names = request.subscribed_topic_names.as_ref();
    let regex = request.subscribed_topic_regex.as_deref();
    let known = access.groups().read(access.id, |group| {
        let known = match group {
            Group::Consumer(group) if request.member_epoch > 0 => group.members.get(member_id),
            _ => None,
        };
        match known.map(|member| &member.subscription) {
            Some(known) if known.version == version && names.is_none() && regex.is_none() => None,
            Some(known) => Some((known.names.clone(), known.regex.clone())),
            None => (request.member_epoch == 0).then(Default::default),
        }
    });
    let Some((known_names, known_regex)) = known else { return Ok(None) };
    let mut subscription = Subscription {
        names: names.map_or(known_names, |names| names.iter().map(|name| name.to_string()).collect()),
        regex: regex.map_or(known_regex, str::to_owned),
        version,
        ..Subscription::default()
    };
    for name in &subscription.names {
        session.consumer(name).map_err(group_fault)?;
        match session.topic(name).await {
            Ok(topic) => subscription.topics.extend([entry(&topic)]),
            Err(BrokerError::NoTopic(_) | BrokerError::TopicName(_)) => {}
            Err(error) => return Err(group_fault(error)),
        }
    }
    if !subscription.regex.is_empty() {
        subscription.topics.extend(matching(session, &compile(&subscription.regex)?).await?);
    }
    Ok(Some(subscription))
}

/// As in Kafka, the expression must match the whole name.
fn compile(regex: &str) -> Result<Regex> {
    let wrong = |reason: String| Fault::new(ResponseError::InvalidRegularExpression, reason);
    if regex.len() > MAX_REGEX_BYTES {
        return Err(wrong(format!("a regular expression has at most {MAX_REGEX_BYTES} bytes")));
    }
    let build = |regex: &str| RegexBuilder::new(regex).size_limit(MAX_COMPILED_BYTES).build();
    // Alone first, because the brackets would mend `a)(b`.
    build(regex).and_then(|_| build(&format!("^(?:{regex})$"))).map_err(|error| wrong(error.to_string()))
}

/// Returns the topics that match, and that the caller may consume.
async fn matching(session: &Session, regex: &Regex) -> Result<Vec<(uuid::Uuid, Topic)>> {
    let mut found = Vec::new();
    let mut after = None;
    loop {
        let page = session.topics(after.as_deref(), usize::MAX).await.map_err(group_fault)?;
        let wanted = page
            .topics
            .iter()
            .filter(|topic| regex.is_match(&topic.name) && session.consumer(&topic.name).is_ok());
        found.extend(wanted.map(entry));
        after = page.topics.last().map(|topic| topic.name.to_string()).filter(|_| page.more);
        if after.is_none() {
            return Ok(found);
        }
    }
}

fn entry(topic: &narad_broker::Topic) -> (uuid::Uuid, Topic) {
    (
        topic_id(topic),
        Topic { name: topic.name.to_string(), partitions: topic.settings.partitions.cast_signed() },
    )
}
