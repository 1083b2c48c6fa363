//! Copies dead messages to their dead-letter topic.

use std::sync::{Arc, Weak};

use async_trait::async_trait;
use narad_core::format::{Header, Headers, Record};
use narad_meta::Topic;
use narad_produce_log::{Staged, partitioner};
use narad_queue::{
    headers::{OF_FRONT_END, PREFIX},
    leases::{DeadLetter, DeadLetters, Receipt},
};

use super::{Messages, settle::lease_error};
use crate::{BrokerError, topics::TopicEntry};

/// The headers with the original topic, partition and offset of a dead message.
pub(super) const DEAD_TOPIC: &str = "narad-dead-topic";
const DEAD_PARTITION: &str = "narad-dead-partition";
const DEAD_OFFSET: &str = "narad-dead-offset";
const DEAD_DELIVERIES: &str = "narad-dead-deliveries";
const DEAD_REASON: &str = "narad-dead-reason";
/// The header with the group in which the message was dead-lettered. Absent for the default group.
pub(super) const DEAD_GROUP: &str = "narad-dead-group";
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
pub(crate) struct Copies(pub(crate) Weak<Messages>);

#[async_trait]
impl DeadLetters for Copies {
    async fn copy(&self, letter: DeadLetter) -> bool {
        let Some(messages) = self.0.upgrade() else { return false };
        let (topic, partition, offset) =
            (Arc::clone(&letter.topic.name), letter.partition, letter.record.offset);
        match messages.copy_dead(letter).await {
            Ok(()) => true,
            Err(error) => {
                tracing::warn!(%topic, %partition, %offset, %error, "the dead-letter topic does not take a message; trying again");
                false
            }
        }
    }
}

impl Messages {
    async fn copy_dead(&self, letter: DeadLetter) -> Result<(), BrokerError> {
        let DeadLetter { topic, group, partition, record, deliveries, reason } = letter;
        let entry = self.topics.get(&topic.name).await?;
        let name = entry.topic.settings.dead_letter.clone().ok_or_else(|| no_dead_letter(&entry.topic))?;
        let target = self.topics.get(&name).await?;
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
        self.store_copies(&target, vec![restage(&target, record, dead)?]).await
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
        let entry = self.topics.get(topic).await?;
        let name = entry.topic.settings.dead_letter.clone().ok_or_else(|| no_dead_letter(&entry.topic))?;
        if let Err(BrokerError::NoTopic(_)) = self.topics.get(&name).await {
            return Err(BrokerError::DeadLetterGone {
                topic: Arc::clone(&entry.topic.name),
                dead_letter: name,
            });
        }
        if receipt.partition.0 >= entry.topic.settings.partitions {
            return Err(BrokerError::LeaseGone);
        }
        self.shards.reject(&entry.hosted, group, receipt, reason).await.map_err(lease_error)
    }
}

fn has_first_death(headers: &Headers) -> bool {
    headers.iter().any(|(name, _)| name.starts_with(FIRST))
}

/// Returns the headers that a message had after its first death, if it died again. They go back with it, so that it can
/// go on to its first origin.
pub(super) fn first_death(headers: &Headers) -> Headers {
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
/// producer's and the front end's.
pub(super) fn restage<'h>(
    target: &TopicEntry,
    record: Record,
    own: impl IntoIterator<Item = Header<'h>>,
) -> Result<Staged, BrokerError> {
    let kept =
        record.headers.iter().filter(|(name, _)| !name.starts_with(PREFIX) || name.starts_with(OF_FRONT_END));
    #[expect(clippy::map_identity, reason = "it lets the two parts have different lifetimes")]
    let headers = Headers::new(kept.chain(own.into_iter().map(|(name, value)| (name, value))))?;
    let partitions = target.topic.settings.partitions;
    let partition = match &*record.key {
        [] => target.life.turns.next(partitions),
        key => partitioner::of_key(key, partitions),
    };
    Ok(Staged {
        created_at_ms: record.created_at_ms,
        null_key: record.null_key,
        null_payload: record.null_payload,
        ..target.hosted.staged(partition, record.key, record.payload, headers)?
    })
}

fn no_dead_letter(topic: &Topic) -> BrokerError {
    BrokerError::NoDeadLetter(Arc::clone(&topic.name))
}
