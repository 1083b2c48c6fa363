//! Idempotent produces: a request with an idempotency key is stored once, even if the client sends it again.
//!
//! A note of the request goes into the produce log in the same batch as its messages, so a crash keeps both or neither.
//! The note is then dispatched like a message, to a dedicated log that is stored like a topic. The broker reads that
//! log after a restart. Requests without a key have no overhead.
//!
//! A key ends with its messages: when its topic is restored, when the loss of a partition is accepted, or when a start
//! finds that a log has lost its end.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use narad_core::{
    clock::Clock, format::Headers, identity::PartitionId, internal::trace::step, units::duration::millis,
};
use narad_produce_log::Staged;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{OnceCell, watch};

use super::{
    key::IdempotencyKey,
    note_logs::{ID, LOCAL_NOTES, NOTES, end_lost_keys, load},
    reach::{Reach, Reached},
    shares::{Share, Shares},
};
use crate::{
    BrokerError,
    shard::{Hosted, Shard, topics::reused_offsets::lost_ends},
    tasks::periodically,
};

/// How long a request is remembered.
pub(super) const KEPT: Duration = Duration::from_secs(600);
/// How often the memory of older requests is freed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The stored record of a request whose messages were accepted.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Note {
    /// The hash of the topic and the key.
    pub(super) name: u128,
    pub(super) content: u128,
    pub(super) at_ms: i64,
    #[serde(default)]
    pub(super) place: Place,
    /// The reach of the first message's partition, and of all that the messages can be in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) reach: Option<[Reach; 2]>,
    /// The names that travel with their partitions. One of them can be `name`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) shares: Vec<Share>,
}

impl Note {
    /// Returns the note as a message for its log.
    pub(super) fn staged(&self, is_local: bool) -> Result<Staged, BrokerError> {
        let payload = serde_json::to_vec(self)
            .map_err(|error| BrokerError::invalid("Idempotency-Key", error.to_string()))?;
        Ok(Staged {
            topic: if is_local { LOCAL_NOTES } else { NOTES }.into(),
            id: ID,
            partition: PartitionId(0),
            pinned: true,
            encrypt_for: None,
            key: Bytes::new(),
            payload: payload.into(),
            headers: Headers::default(),
            created_at_ms: None,
            null_key: false,
            null_payload: false,
        })
    }
}

/// Where the messages of a request are stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Place {
    /// `None` if they can be in any partition.
    partition: Option<u32>,
    /// The sum of the offsets at which the logs of these partitions began, and of [`lost_ends`]. Each loss changes it.
    starts: u64,
}

impl Place {
    pub(super) fn now(entry: &Hosted, partition: Option<u32>) -> Self {
        let starts = match partition {
            Some(partition) => entry.history.of(PartitionId(partition)).start.get(),
            None => entry.history.all().iter().map(|one| one.start.get()).fold(0, u64::wrapping_add),
        };
        Self { partition, starts: starts.wrapping_add(lost_ends(&entry.topic)) }
    }

    pub(super) fn is_lost(self, entry: &Hosted) -> bool {
        self != Self::now(entry, self.partition)
    }
}

/// The recent requests.
#[derive(Debug, Default)]
pub(in crate::shard) struct Requests {
    pub(super) known: Mutex<Known>,
    pub(super) loaded: OnceCell<Reached>,
}

/// Forgets old requests even if no new ones come, until the shard is dropped.
pub(in crate::shard) fn sweep_periodically(shard: &Arc<Shard>) {
    periodically(shard, SWEEP_INTERVAL, SWEEP_INTERVAL, |shard| async move {
        shard.requests.known.lock().sweep(millis(shard.runtime.clock().monotonic()));
    });
}

#[derive(Debug, Default)]
pub(super) struct Known {
    pub(super) by_name: HashMap<u128, Request>,
    /// The accepted ones, oldest first. Times in memory are milliseconds of the monotonic clock.
    by_age: VecDeque<(i64, u128)>,
    pub(super) shares: Shares,
}

#[derive(Debug)]
pub(super) enum Request {
    /// The request is still running. The channel closes when it finishes.
    Running(watch::Receiver<()>),
    Accepted {
        content: u128,
        at_ms: i64,
        place: Place,
    },
}

impl Known {
    pub(super) fn accept(&mut self, note: &Note, at_ms: i64) {
        let others = note.shares.iter().map(|share| share.name).filter(|&name| name != note.name);
        for name in others.chain([note.name]) {
            self.by_name.insert(name, Request::Accepted { content: note.content, at_ms, place: note.place });
            self.by_age.push_back((at_ms, name));
        }
        self.shares.add(&note.shares, at_ms);
    }

    /// Forgets old requests, and frees the room that a burst has left.
    fn sweep(&mut self, now_ms: i64) {
        self.forget_old(now_ms);
        self.by_name.shrink_to(2 * self.by_name.len());
        self.by_age.shrink_to(2 * self.by_age.len());
        self.shares.shrink();
    }

    pub(super) fn forget_old(&mut self, now_ms: i64) {
        let is_old = |at_ms: i64| now_ms.saturating_sub(at_ms) >= KEPT.as_millis() as i64;
        self.shares.forget(is_old);
        while let Some((_, name)) = self.by_age.pop_front_if(|(at_ms, _)| is_old(*at_ms)) {
            if matches!(self.by_name.get(&name), Some(Request::Accepted { at_ms, .. }) if is_old(*at_ms)) {
                self.by_name.remove(&name);
            }
        }
    }
}

/// The first attempt of a request. If this is dropped before [`accepted`](Self::accepted), the next request with the
/// same key runs as a first attempt.
pub(crate) struct FirstRun {
    requests: Arc<Requests>,
    pub(super) note: Note,
    /// The claims of the shares that have names of their own.
    pub(super) claims: Vec<Self>,
    _ended: watch::Sender<()>,
}

impl FirstRun {
    /// Returns the note to store with the messages in `staged`.
    pub(in crate::shard) fn note(
        &mut self,
        shard: &Shard,
        entry: &Hosted,
        staged: &[Staged],
        is_local: bool,
    ) -> Result<Staged, BrokerError> {
        let current = current(shard, entry);
        let entry = current.as_deref().unwrap_or(entry);
        // A message that is not pinned may be rerouted to any partition.
        let is_only =
            |partition: &PartitionId| staged.iter().all(|one| one.pinned && one.partition == *partition);
        let partition = staged.first().map(|first| first.partition).filter(is_only);
        self.note.place = Place::now(entry, partition.map(|partition| partition.0));
        // A bucket brings back the files that it keeps.
        let first = staged.first().filter(|_| is_local || shard.bucket.replica().is_none());
        self.note.reach = first.map(|first| {
            if partition.is_some() {
                return [Reach::of(shard, entry, first.partition, staged.len()); 2];
            }
            [Reach::of(shard, entry, first.partition, 0), Reach::of_all(shard, entry, staged.len())]
        });
        self.note.staged(is_local)
    }

    /// Called once the messages and the note are stored.
    pub(in crate::shard) fn accepted(self, clock: &dyn Clock) {
        self.requests.known.lock().accept(&self.note, millis(clock.monotonic()));
    }
}

impl Drop for FirstRun {
    fn drop(&mut self) {
        let by_name = &mut self.requests.known.lock().by_name;
        if matches!(by_name.get(&self.note.name), Some(Request::Running(_))) {
            by_name.remove(&self.note.name);
        }
    }
}

impl Shard {
    /// Claims an idempotency key for a write. Returns `None` if the messages of this request are stored already. Waits
    /// while the same request runs.
    ///
    /// # Errors
    /// `KeyReused` if another request had this key; `Waiting` if the notes cannot be read yet.
    pub(crate) async fn first_run(
        &self,
        entry: &Hosted,
        request: &IdempotencyKey,
    ) -> Result<Option<Box<FirstRun>>, BrokerError> {
        let first_run = self.claim_for(entry, request, request.name(&entry.topic)).await?;
        if first_run.is_none() {
            // The first answer may have failed because the bucket did not confirm the messages.
            self.bucket.settled().await?;
        }
        Ok(first_run)
    }

    /// Claims one of the names of `request`. Returns `None` if the request was stored under it.
    pub(super) async fn claim_for(
        &self,
        entry: &Hosted,
        request: &IdempotencyKey,
        name: u128,
    ) -> Result<Option<Box<FirstRun>>, BrokerError> {
        match claim(self, entry, name, request.content, KEPT).await? {
            Claim::First(first_run) => Ok(Some(first_run)),
            Claim::Before(content) if content == request.content => Ok(None),
            Claim::Before(_) => Err(BrokerError::KeyReused(request.key.clone())),
        }
    }

    /// Reads the notes of earlier processes, unless that is done.
    pub(crate) async fn load_keys(&self) -> Result<(), BrokerError> {
        self.requests.loaded.get_or_try_init(|| load(self)).await.map(drop)
    }
}

/// What is known of a name.
pub(in crate::shard) enum Claim {
    /// It is new, and the caller has it now.
    First(Box<FirstRun>),
    /// Messages were stored under it, with this content.
    Before(u128),
}

/// Claims `name`, unless messages were stored under it within the last `window`. Waits while another request has it.
pub(super) async fn claim(
    shard: &Shard,
    entry: &Hosted,
    name: u128,
    content: u128,
    window: Duration,
) -> Result<Claim, BrokerError> {
    end_lost_keys(shard, entry).await?;
    let current = current(shard, entry);
    let entry = current.as_deref().unwrap_or(entry);
    loop {
        let mut running = {
            let mut known = shard.requests.known.lock();
            let clock = shard.runtime.clock();
            let now_ms = millis(clock.monotonic());
            known.forget_old(now_ms);
            match known.by_name.get(&name) {
                Some(&Request::Accepted { content, at_ms, place })
                    if !place.is_lost(entry) && now_ms.saturating_sub(at_ms) < millis(window) =>
                {
                    return Ok(Claim::Before(content));
                }
                Some(Request::Running(ended)) => ended.clone(),
                Some(Request::Accepted { .. }) | None => {
                    let (ending, ended) = watch::channel(());
                    known.by_name.insert(name, Request::Running(ended));
                    let note = Note { name, content, at_ms: clock.unix_ms(), ..Note::default() };
                    let requests = Arc::clone(&shard.requests);
                    return Ok(Claim::First(Box::new(FirstRun {
                        requests,
                        note,
                        claims: Vec::new(),
                        _ended: ending,
                    })));
                }
            }
        };
        let _step = step("repeat.wait");
        // This fails once the request has an answer.
        _ = running.changed().await;
    }
}

/// Returns the newest record of a topic. Its keys may have ended since the caller looked it up.
fn current(shard: &Shard, entry: &Hosted) -> Option<Arc<Hosted>> {
    shard.catalog.cached(&entry.topic.name, entry.topic.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ms_70_a_sweep_frees_the_memory_of_old_keys() {
        let mut known = Known::default();
        let note = |name| Note { name, ..Note::default() };
        (0..1000).for_each(|name| known.accept(&note(name), 0));
        known.accept(&note(1000), 1);

        known.sweep(millis(KEPT));

        assert_eq!(known.by_name.keys().collect::<Vec<_>>(), [&1000]);
        assert!(known.by_name.capacity() < 10 && known.by_age.capacity() < 10);
    }
}
