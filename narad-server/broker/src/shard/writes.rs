//! Writes messages: picks the produce log of their topic, and waits for the bucket.

use std::{pin::pin, time::Duration};

use futures_util::future::BoxFuture;
use narad_core::{
    format::Offset,
    identity::PartitionId,
    internal::{FULL_RECORD_VERSION, trace::step},
};
use narad_meta::TopicChange;
use narad_produce_log::{ProduceLog, ProduceLogError, Staged, append_at};
use tokio::sync::RwLockReadGuard;

use super::{FirstRun, Hosted, Shard, files::unreported::News, running_calls::Running, topics::waiting};
use crate::{BrokerError, tasks::within};

/// The record version that supports headers and the other newer fields.
const NEWEST_VERSION: u32 = FULL_RECORD_VERSION as u32;

impl Shard {
    /// Stores messages in order, all or none, and with them the keys of `first_runs`. When this returns `Ok`, they survive
    /// a power loss, and the bucket has them unless the topic is local. They may reach their partitions later.
    pub(crate) async fn store(
        &self,
        hosted: &Hosted,
        mut staged: Vec<Staged>,
        mut first_runs: Vec<FirstRun>,
    ) -> Result<(), BrokerError> {
        let write = Write::begin(self, hosted, &staged).await?;
        let messages = staged.len();
        for first_run in &mut first_runs {
            staged.push(first_run.note(
                self,
                hosted,
                staged.get(..messages).unwrap_or_default(),
                write.is_local,
            )?);
        }
        // A request with a key runs to its end, or a repeat could be stored too. Its caller has a bound of its own.
        let patience = write.patience().filter(|_| first_runs.is_empty());
        let stored = within(patience, pin!(write.log.produce(staged))).await?;
        for first_run in first_runs.into_iter().filter(|_| stored.is_ok()) {
            first_run.accepted(&**self.runtime.clock());
        }
        write.end(stored).await
    }

    /// Like [`store`](Self::store) for messages of one partition, but returns only when they are in that partition,
    /// behind every message that was stored before. Returns the offset of the first.
    ///
    /// # Errors
    /// `WrongOffset` if the first message would not get the offset `expected`.
    pub(crate) async fn append(
        &self,
        hosted: &Hosted,
        staged: Vec<Staged>,
        expected: Option<Offset>,
    ) -> Result<Offset, BrokerError> {
        let write = Write::begin(self, hosted, &staged).await?;
        let appended = {
            // It waits for the earlier commits of its partition, and then for its own.
            let work = pin!(append_at(write.log, staged, expected));
            match write.patience() {
                Some(patience) => within(Some(patience), self.bucket.hurry(patience / 2, work)).await?,
                None => work.await,
            }
        };
        if appended.is_err()
            && let Err(deleted @ BrokerError::NoTopic(_)) = self.catalog.same(&hosted.topic).await
        {
            return Err(deleted);
        }
        write.end(appended).await
    }

    /// Like [`append`](Self::append), but never gives up on a commit that has begun. Returns the offset of the first
    /// message if the partition has them, which it can although the bucket has not confirmed that.
    pub(super) async fn append_to_the_end(
        &self,
        hosted: &Hosted,
        staged: Vec<Staged>,
    ) -> (Option<Offset>, Result<(), BrokerError>) {
        let write = match Write::begin(self, hosted, &staged).await {
            Ok(write) => write,
            Err(error) => return (None, Err(error)),
        };
        let appended = {
            let work = pin!(append_at(write.log, staged, None));
            match write.patience() {
                Some(patience) => self.bucket.hurry(patience / 2, work).await,
                None => work.await,
            }
        };
        let first = appended.as_ref().ok().copied();
        if first.is_none()
            && let Err(deleted @ BrokerError::NoTopic(_)) = self.catalog.same(&hosted.topic).await
        {
            return (None, Err(deleted));
        }
        let outcome = write.end(appended).await.map(drop).map_err(|error| match error {
            // After a crash, the log may have what a failed fsync has left.
            BrokerError::ProduceLog(narad_core::Error::Poisoned { .. }) => {
                BrokerError::InDoubt(error.to_string())
            }
            error => error,
        });
        (first, outcome)
    }

    /// Waits until the writes that have begun have their outcome.
    pub(crate) async fn writes_ended(&self) {
        for hosted in self.catalog.entries() {
            hosted.state.writes.settled().await;
        }
    }
}

/// Marks the topic as having records that older programs cannot read. Call it before the first such record is stored.
pub(super) fn note_record_version<'a>(
    shard: &'a Shard,
    hosted: &'a Hosted,
) -> BoxFuture<'a, Result<(), BrokerError>> {
    Box::pin(async move {
        let _step = step("metadata");
        let (catalog, topic) = (&shard.catalog, &hosted.topic);
        if !catalog.reports_later() {
            return catalog.amend(topic, newest_records()).await.map(drop);
        }
        // The children in this shard get their copies without a write.
        for child in &topic.children {
            if let Some(child) = catalog.find(&child.name).await? {
                catalog.unreported.add(&child.topic, News::FullRecord).await?;
            }
        }
        Ok(catalog.unreported.add(topic, News::FullRecord).await?)
    })
}

/// Returns the change that marks a topic and its children as having such records.
pub(super) fn newest_records() -> TopicChange {
    TopicChange { record_version: Some(NEWEST_VERSION), ..TopicChange::default() }
}

/// A running write to a produce log.
struct Write<'a> {
    shard: &'a Shard,
    hosted: &'a Hosted,
    log: &'a ProduceLog,
    /// True if the bucket does not get the messages.
    is_local: bool,
    delays: Vec<(PartitionId, i64)>,
    /// Keeps the topic with this produce log.
    _turn: Option<RwLockReadGuard<'a, ()>>,
    _running: Running,
}

impl<'a> Write<'a> {
    /// Waits until the topic and the bucket are ready for `staged`.
    async fn begin(shard: &'a Shard, hosted: &'a Hosted, staged: &[Staged]) -> Result<Self, BrokerError> {
        let running = hosted.state.writes.begin();
        if hosted.topic.record_version < NEWEST_VERSION && staged.iter().any(Staged::is_full) {
            within(shard.bucket.patience(), note_record_version(shard, hosted)).await??;
        }
        let (turn, local) = match &shard.produce_logs.local {
            Some(log) => {
                let turn = hosted.state.turns.read().await;
                // The topic may have moved to the bucket since the caller looked it up.
                let now = shard.catalog.same(&hosted.topic).await?;
                (Some(turn), now.topic.is_beside_bucket().then_some(log))
            }
            None => (None, None),
        };
        if local.is_none() {
            shard.bucket.answering().await?;
        }
        Ok(Self {
            shard,
            hosted,
            log: local.unwrap_or(&shard.produce_logs.main),
            is_local: local.is_some(),
            delays: waiting::delays(staged),
            _turn: turn,
            _running: running,
        })
    }

    /// Returns how long the commit may take; `None` if it does not wait for a bucket.
    fn patience(&self) -> Option<Duration> {
        if self.is_local { None } else { self.shard.bucket.patience() }
    }

    /// Waits until the bucket has the commit, and returns its outcome.
    async fn end<T>(self, committed: Result<T, ProduceLogError>) -> Result<T, BrokerError> {
        if !self.is_local {
            // Do this after an error too: if another broker has taken over, every commit fails, and the commit's error
            // would only name files.
            let bucket = &self.shard.bucket;
            if committed.is_ok() { bucket.commits_settled().await? } else { bucket.settled().await? }
        }
        let outcome = committed?;
        waiting::add(self.shard, self.hosted, self.delays);
        Ok(outcome)
    }
}
