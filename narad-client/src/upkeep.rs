//! Moves a group, purges a topic, and moves dead letters back.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::{
    Client, Error, ErrorKind, Start,
    internal::{model, sizes::MAX_BATCH},
    start::unix_ms,
};

/// Where [`Client::seek`] moves a group.
#[derive(Debug, Clone)]
#[must_use]
pub struct Seek(Value);

impl Seek {
    /// Moves the default group to the oldest message, the end, or a time, in all partitions.
    pub fn to(start: Start) -> Self {
        Self(match start {
            Start::Time(time) => json!({ "to": unix_ms(time) }),
            named => json!({ "to": named.parameter() }),
        })
    }

    /// Makes `offset` the next message of the default group in one partition.
    pub fn offset(partition: u32, offset: u64) -> Self {
        Self(json!({ "partition": partition, "offset": offset }))
    }

    /// Moves this group instead of the default one.
    pub fn group(self, name: &str) -> Self {
        self.set("group", name)
    }

    /// Moves the group only in this partition.
    pub fn partition(self, partition: u32) -> Self {
        self.set("partition", partition)
    }

    /// Only counts what the seek would do.
    pub fn dry_run(self) -> Self {
        self.set("dry_run", true)
    }

    fn set(mut self, field: &str, value: impl Into<Value>) -> Self {
        if let Some(fields) = self.0.as_object_mut() {
            fields.insert(field.to_owned(), value.into());
        }
        self
    }
}

/// What a seek has done, or would do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sought {
    /// The messages that the group will not get.
    pub skipped_messages: u64,
    /// The messages that it gets again.
    pub repeated_messages: u64,
    /// False if these two numbers are upper bounds.
    pub is_exact: bool,
    /// The leases that have ended.
    pub ended_leases: u64,
}

/// Which dead letters [`Client::redrive`] moves, and where to.
#[derive(Debug, Clone, Copy, Default)]
#[must_use]
pub struct Redrive<'a> {
    to: Option<&'a str>,
    group: Option<&'a str>,
    reason: Option<&'a str>,
}

impl<'a> Redrive<'a> {
    /// Moves each dead letter back to its topic and group.
    pub fn all() -> Self {
        Self::default()
    }

    /// Moves only those that died in this group. The empty name stands for the default group.
    pub fn group(self, name: &'a str) -> Self {
        Self { group: Some(name), ..self }
    }

    /// Moves only those whose reason contains `text`.
    pub fn reason(self, text: &'a str) -> Self {
        Self { reason: Some(text), ..self }
    }

    /// Moves them to this topic instead.
    pub fn to(self, topic: &'a str) -> Self {
        Self { to: Some(topic), ..self }
    }
}

impl Client {
    /// Moves a group forwards or backwards. Its leases end.
    ///
    /// # Errors
    /// `NotFound` if there is no such topic or group, and `Invalid` for an offset outside the partition.
    pub async fn seek(&self, topic: &str, seek: Seek) -> Result<Sought, Error> {
        let done = self.change(|| self.api.seek(topic, &seek.0)).await?;
        Ok(Sought {
            skipped_messages: done.skipped_messages,
            repeated_messages: done.repeated_messages,
            is_exact: done.exact != Some(false),
            ended_leases: done.ended_leases,
        })
    }

    /// Deletes all messages of a topic, and returns their number. That can be an upper bound, if the topic has
    /// transactions or is compacted.
    ///
    /// # Errors
    /// `NotFound` if there is no such topic. A purge in doubt is not repeated, because that would delete newer messages.
    pub async fn purge(&self, topic: &str) -> Result<u64, Error> {
        Ok(self.change(|| self.api.purge(topic, false)).await?.deleted_messages)
    }

    /// Returns how many messages a [`purge`](Self::purge) would delete now.
    ///
    /// # Errors
    /// `NotFound` if there is no such topic.
    pub async fn purge_dry_run(&self, topic: &str) -> Result<u64, Error> {
        let purged = self.retry().run(|| self.api.purge(topic, true)).await.0;
        Ok(purged.map_err(Error::of_read)?.deleted_messages)
    }

    /// Moves the messages that the dead-letter topic `topic` has now, and returns their number. If an answer was lost,
    /// the number is too low. It logs a warning with the cause if messages cannot move.
    ///
    /// # Errors
    /// `NotFound` if there is no such topic. After an error, some messages may have moved. A repeat moves the rest.
    pub async fn redrive(
        &self,
        topic: &str,
        Redrive { to, group, reason }: Redrive<'_>,
    ) -> Result<u64, Error> {
        let (described, _) = self.retry().run(|| self.api.topic(topic, None)).await;
        let partitions = described.map_err(Error::of_read)?.partition_stats;
        // A message that dies again comes back behind these ends.
        let ends: Option<Vec<u64>> = partitions.iter().map(|stats| stats.high_watermark).collect();
        let away = || Error::new(ErrorKind::Unavailable, format!("a partition of {topic} is unavailable"));
        let before = &ends.ok_or_else(away)?;
        let mut request =
            model::Redrive { to, group, reason, max: MAX_BATCH as u64, before, from: Vec::new() };
        let mut moved = 0;
        let mut stayed = BTreeSet::new();
        loop {
            let (step, _) = self.retry().run(|| self.api.redrive(topic, &request)).await;
            let step = step.map_err(Error::of_write)?;
            stayed.extend(step.stayed);
            if step.moved == 0 {
                for cause in stayed {
                    tracing::warn!(topic, "messages stay: {cause}");
                }
                return Ok(moved);
            }
            moved += step.moved;
            request.from = step.next;
        }
    }
}
