//! Validates dead-letter settings and copies dead messages to their dead-letter topic.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
};

use async_trait::async_trait;
use narad_core::format::{Header, Headers, Record};
use narad_meta::{Action, GivenSettings, Topic, TopicSettings};
use narad_produce_log::{Staged, partitioner};
use narad_queue::{
    headers::PREFIX,
    leases::{DeadLetter, DeadLetters, Receipt},
};

use crate::{
    Broker, BrokerError, broker::Inner, security::Caller, shard::catalog::TopicEntry,
    users::accounts::forbidden,
};

/// The headers with the original topic, partition and offset of a dead message.
pub(crate) const DEAD_TOPIC: &str = "narad-dead-topic";
const DEAD_PARTITION: &str = "narad-dead-partition";
const DEAD_OFFSET: &str = "narad-dead-offset";
const DEAD_DELIVERIES: &str = "narad-dead-deliveries";
const DEAD_REASON: &str = "narad-dead-reason";
/// The header with the group in which the message was dead-lettered. Absent for the default group.
pub(crate) const DEAD_GROUP: &str = "narad-dead-group";
/// The prefix of the headers about the last death of a message.
const DEAD: &str = "narad-dead-";
/// The prefix of the same headers for the first death of a message that died again.
const FIRST: &str = "narad-first-";
/// The default reason of a reject.
const REJECTED: &str = "rejected";
/// The maximum length of a reason, in bytes.
const MAX_REASON: usize = 1024;

/// Copies the dead messages of a broker.
#[derive(Debug)]
pub(crate) struct Copies(pub(crate) Weak<Inner>);

#[async_trait]
impl DeadLetters for Copies {
    async fn copy(&self, letter: DeadLetter) -> bool {
        let Some(broker) = self.0.upgrade().map(Broker) else { return false };
        let (topic, partition, offset) =
            (Arc::clone(&letter.topic.name), letter.partition, letter.record.offset);
        match broker.copy_dead(letter).await {
            Ok(()) => true,
            Err(error) => {
                tracing::warn!(%topic, %partition, %offset, %error, "the dead-letter topic does not take a message; trying again");
                false
            }
        }
    }
}

impl Broker {
    async fn copy_dead(&self, letter: DeadLetter) -> Result<(), BrokerError> {
        let DeadLetter { topic, group, partition, record, deliveries, reason } = letter;
        let entry = self.0.catalog.topic(&topic.name).await?;
        let name = entry.topic.settings.dead_letter.clone().ok_or_else(|| no_dead_letter(&entry.topic))?;
        let target = self.0.catalog.topic(&name).await?;
        let (partition, offset) = (partition.to_string(), record.offset.to_string());
        let deliveries = deliveries.to_string();
        let mut dead = vec![
            (DEAD_TOPIC, &*topic.name),
            (DEAD_PARTITION, &partition),
            (DEAD_OFFSET, &offset),
            (DEAD_DELIVERIES, &deliveries),
            (DEAD_REASON, &reason),
        ];
        if !group.is_default() {
            dead.push((DEAD_GROUP, &group.name));
        }
        let before = if has_first_death(&record.headers) { FIRST } else { DEAD };
        let first = renamed(&record.headers, before, FIRST);
        let dead = dead.into_iter().map(|(name, value)| (name, Some(value.as_bytes()))).chain(first.iter());
        let _in_flight = target.life.in_flight.begin();
        self.take(&target, vec![restage(&target, record, dead)?], None).await
    }

    /// Loads the state of the topic's groups, so that dead letters move and retention goes on even without consumers.
    pub(crate) async fn watch_dead_letters(&self, entry: &TopicEntry) {
        let groups = self.0.groups.of(entry.topic.id);
        let Some(queue) = entry.queue().ok().filter(|queue| queue.has_dead_letter || !groups.is_empty())
        else {
            return;
        };
        if let Err(error) = self.load_positions(entry).await {
            tracing::warn!(topic = %entry.topic.name, %error, "dead letters and retention wait until a consumer comes");
        }
        if queue.has_dead_letter {
            self.0.queues.watch(queue);
            groups.iter().for_each(|group| self.0.queues.watch(&group.queue_of(queue)));
        }
    }

    /// Moves a leased message to the dead-letter topic at once.
    ///
    /// # Errors
    /// `LeaseGone`; `NoDeadLetter` or `DeadLetterGone` if there is no such topic, and the lease stays; `Waiting` if the
    /// message is moved later.
    pub(crate) async fn reject(
        &self,
        topic: &str,
        group: Option<&str>,
        receipt: Receipt,
        reason: Option<&str>,
    ) -> Result<(), BrokerError> {
        let reason = reason.unwrap_or(REJECTED);
        if reason.len() > MAX_REASON {
            return Err(BrokerError::invalid(
                "reason",
                format!("{} bytes; at most {MAX_REASON}", reason.len()),
            ));
        }
        let entry = self.0.catalog.topic(topic).await?;
        let name = entry.topic.settings.dead_letter.clone().ok_or_else(|| no_dead_letter(&entry.topic))?;
        if let Err(BrokerError::NoTopic(_)) = self.0.catalog.topic(&name).await {
            return Err(BrokerError::DeadLetterGone {
                topic: Arc::clone(&entry.topic.name),
                dead_letter: name,
            });
        }
        let (queue, _in_use) = self.queue_for_ack(&entry, group).await?;
        Ok(self.0.queues.reject(&queue, receipt, reason.into()).await?)
    }

    /// Checks the dead-letter settings of a request. `parent` is the parent of a topic that is being created.
    ///
    /// # Errors
    /// `Forbidden`, `NoTopic`, `Invalid`.
    pub(crate) async fn check_dead_letter(
        &self,
        caller: &Caller,
        topic: &str,
        given: &GivenSettings,
        current: &TopicSettings,
        parent: Option<&str>,
    ) -> Result<(), BrokerError> {
        let mut after = current.clone();
        after.set(GivenSettings { max_deliveries: None, ..given.clone() });
        if after.dead_letter.is_none() && given.max_deliveries.is_some_and(|most| u64::from(most) > 0) {
            return Err(BrokerError::invalid("max_deliveries", "there is no dead_letter to go with it"));
        }
        let Some(name) = given.dead_letter.as_deref().filter(|name| !name.is_empty()) else { return Ok(()) };
        if !caller.may(Action::Produce, name) {
            return Err(forbidden(caller.lacks(Action::Produce, name)));
        }
        let invalid = |reason: String| Err(BrokerError::invalid("dead_letter", reason));
        if name == topic {
            return invalid(format!("topic {topic} cannot be its own dead-letter topic"));
        }
        let dead = self.0.catalog.topic(name).await?;
        if dead.topic.parent.as_ref().is_some_and(|link| link.delay_ms > 0) {
            return invalid(format!("topic {name} gets its messages with a delay, and takes no others"));
        }
        if self.leads_to(name, &[Some(topic), parent]).await {
            return invalid(format!(
                "messages of topic {name} come to {topic}, so they would go in a circle"
            ));
        }
        Ok(())
    }

    /// Fails if a new child would delay dead letters or route them in a cycle.
    ///
    /// # Errors
    /// `DeadLetterRoute`.
    pub(crate) async fn check_child_of_dead_letters(
        &self,
        parent: &str,
        child: &str,
        delay_ms: u64,
    ) -> Result<(), BrokerError> {
        if child != parent && self.leads_to(child, &[Some(parent)]).await {
            let reason =
                format!("dead letters of topic {child} come to {parent}, so messages would go in a circle");
            return Err(BrokerError::DeadLetterRoute(reason));
        }
        let entries = self.0.catalog.entries();
        let sender = entries.iter().find(|entry| entry.topic.settings.dead_letter.as_deref() == Some(child));
        match sender {
            Some(sender) if delay_ms > 0 => Err(BrokerError::DeadLetterRoute(format!(
                "topic {child} gets the dead letters of {}, so it cannot have a delay",
                sender.topic.name
            ))),
            _ => Ok(()),
        }
    }

    /// Returns true if messages of the topic `from` can reach one of `goals`, as dead letters or as copies for
    /// children.
    async fn leads_to(&self, from: &str, goals: &[Option<&str>]) -> bool {
        let (mut seen, mut next) = (BTreeSet::new(), vec![Arc::<str>::from(from)]);
        while let Some(name) = next.pop() {
            if goals.contains(&Some(&*name)) {
                return true;
            }
            if seen.insert(Arc::clone(&name))
                && let Ok(entry) = self.0.catalog.topic(&name).await
            {
                next.extend(entry.topic.settings.dead_letter.clone());
                next.extend(entry.topic.children.iter().map(|link| Arc::clone(&link.name)));
            }
        }
        false
    }
}

fn has_first_death(headers: &Headers) -> bool {
    headers.iter().any(|(name, _)| name.starts_with(FIRST))
}

/// Returns the headers that a message had after its first death, if it died again. They go back with it, so that it can
/// go on to its first origin.
pub(crate) fn first_death(headers: &Headers) -> Headers {
    renamed(headers, FIRST, DEAD)
}

/// Returns the headers whose names begin with `from`, with `to` in its place.
fn renamed(headers: &Headers, from: &str, to: &str) -> Headers {
    let found =
        headers.iter().filter_map(|(name, value)| Some((format!("{to}{}", name.strip_prefix(from)?), value)));
    let found: Vec<_> = found.collect();
    // This fails only for empty names, and these headers have none.
    Headers::new(found.iter().map(|(name, value)| (name.as_str(), *value))).unwrap_or_default()
}

/// Prepares a copy of a record for the topic `target`. Replaces the broker's headers with `own` and keeps the
/// producer's.
pub(crate) fn restage<'h>(
    target: &TopicEntry,
    record: Record,
    own: impl IntoIterator<Item = Header<'h>>,
) -> Result<Staged, BrokerError> {
    let kept = record.headers.iter().filter(|(name, _)| !name.starts_with(PREFIX));
    #[expect(clippy::map_identity, reason = "it lets the two parts have different lifetimes")]
    let headers = Headers::new(kept.chain(own.into_iter().map(|(name, value)| (name, value))))?;
    let partitions = target.topic.settings.partitions;
    let partition = match &*record.key {
        [] => target.life.next_partition(partitions),
        key => partitioner::of_key(key, partitions),
    };
    Ok(Staged {
        created_at_ms: record.created_at_ms,
        null_key: record.null_key,
        null_payload: record.null_payload,
        ..target.staged(partition, record.key, record.payload, headers)?
    })
}

fn no_dead_letter(topic: &Topic) -> BrokerError {
    BrokerError::NoDeadLetter(Arc::clone(&topic.name))
}
