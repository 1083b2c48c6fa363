//! Keeps the stored placement of a topic true. It changes a few times in a topic's life, before the write that needs it.
//!
//! A compacted or ordered topic takes that write only once the change is stored. Other topics wait only briefly, so that
//! they do not depend on the leader or on a bucket.

use std::{
    borrow::Cow,
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::future::BoxFuture;
use narad_meta::{TableChange, TableRefusal, Topic};
use narad_queue::partitioner;
use parking_lot::{Mutex, Once};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    BrokerError,
    keys::{FIRST_KEYS, Homes, Key, Keyed, PLACEMENT, Placement, Spread, is_strict},
    routing::{RETRY, TAKEOVER},
    tasks::run_to_completion,
    topics::{TopicEntry, Topics},
};

/// How long a write waits for a change that it does not depend on.
const BRIEFLY: Duration = Duration::from_secs(3);
/// For how long such writes try no change after one has failed.
const PAUSE: Duration = Duration::from_secs(10);
/// Keys prove a hash if they would agree with it by chance once in so many topics.
const PROOF: u64 = 1 << 20;

/// What a process needs to change the placement of a topic.
#[derive(Debug, Default)]
pub(in crate::topics) struct Placing {
    turn: tokio::sync::Mutex<()>,
    failed_at: Mutex<Option<Instant>>,
    /// Hashes of the first keys of an ordered topic.
    seen: Mutex<BTreeSet<u64>>,
    logged: Once,
}

impl Placing {
    /// Notes keys of an ordered topic that agree with its likely hashes. Returns true once there are too many for that to
    /// be chance, so that producers with different hashes cannot share the topic. A changelog must not get this: its
    /// program may put a key anywhere at any time.
    pub(super) fn proves<'k>(
        &self,
        topic: &Topic,
        placement: &Placement,
        mut keys: impl Iterator<Item = &'k [u8]>,
    ) -> bool {
        if !topic.settings.ordered || !matches!(placement.keys, Spread::Likely(_)) {
            return false;
        }
        let needed = PROOF.checked_ilog(topic.settings.partitions.into()).unwrap_or_default() as usize + 1;
        let mut seen = self.seen.lock();
        while seen.len() < needed
            && let Some(key) = keys.find(|key| !key.is_empty())
        {
            seen.insert(partitioner::hash(key));
        }
        seen.len() >= needed
    }
}

impl Topics {
    /// Returns the partitions for those of `messages` that name none. Call it before they are written.
    ///
    /// # Errors
    /// `Message` names the first one whose key could get a second partition. In a compacted or ordered topic also `Away`,
    /// or a failure of the metastore, if the placement had to change and could not.
    #[inline]
    pub(crate) async fn place_keys(
        self: &Arc<Self>,
        entry: &TopicEntry,
        messages: &[impl Keyed],
    ) -> Result<Homes, BrokerError> {
        if !self.needs_change(entry, messages)? {
            return Ok(entry.hosted.homes.clone());
        }
        let keys = messages.iter().map(Keyed::key).map(|key| key.with(key.bytes.to_vec())).collect();
        self.place_anew(entry, keys).await
    }

    /// Returns true if a front end serves producers that pick the partitions of their keys.
    pub(super) fn expects_records(&self) -> bool {
        self.expects_records.load(Ordering::Relaxed)
    }

    /// Returns how many keys the broker places before it relies on a hash.
    pub(super) fn first_keys(&self) -> usize {
        if self.expects_records() { FIRST_KEYS } else { 0 }
    }

    /// Returns true if the topic needs a stored placement as soon as it gets keys.
    #[inline]
    pub(super) fn tracks_keys(&self, entry: &TopicEntry) -> bool {
        let settings = &entry.topic.settings;
        (self.expects_records() || settings.ordered || entry.hosted.is_compacted) && settings.partitions > 1
    }

    /// Returns true if the placement must be found or changed before `messages` are written.
    #[inline]
    fn needs_change(&self, entry: &TopicEntry, messages: &[impl Keyed]) -> Result<bool, BrokerError> {
        Ok(match entry.hosted.homes.placement() {
            Some(placement) => matches!(self.placement_after(entry, placement, messages)?, Cow::Owned(_)),
            None => self.tracks_keys(entry) && messages.iter().any(|one| !one.key().bytes.is_empty()),
        })
    }

    /// Like [`Placement::after`]. Also fixes a hash that is proven.
    fn placement_after<'p>(
        &self,
        entry: &TopicEntry,
        placement: &'p Placement,
        messages: &[impl Keyed],
    ) -> Result<Cow<'p, Placement>, BrokerError> {
        let placing = &entry.life.placing;
        let next = placement.after(&entry.topic, messages, self.first_keys()).inspect_err(|refusal| {
            // Some of Kafka's clients show only the code of an error.
            placing.logged.call_once(|| {
                tracing::warn!(topic = %entry.topic.name, %refusal, "a key is refused; later ones are not logged");
            });
        })?;
        if placing.proves(&entry.topic, &next, messages.iter().map(|one| one.key().bytes)) {
            return Ok(Cow::Owned(next.into_owned().relied_on()));
        }
        Ok(next)
    }

    fn place_anew<'a>(
        self: &'a Arc<Self>,
        entry: &'a TopicEntry,
        keys: Vec<Key<Vec<u8>>>,
    ) -> BoxFuture<'a, Result<Homes, BrokerError>> {
        Box::pin(async move {
            // The write itself refuses them, and counts that.
            if entry.hosted.check_served().is_err() {
                return Ok(entry.hosted.homes.clone());
            }
            let topics = Arc::clone(self);
            let topic = Arc::clone(&entry.topic);
            let life = Arc::clone(&entry.life);
            let change = run_to_completion(async move {
                let in_turn = async {
                    let _turn = life.placing.turn.lock().await;
                    topics.change_placement(&topic, &keys).await
                };
                match timeout(TAKEOVER, in_turn).await {
                    // No message is in doubt, so the producer may try again.
                    Ok(Err(BrokerError::InDoubt(_) | BrokerError::Unconfirmed)) | Err(_) => {
                        Err(BrokerError::Away(format!(
                            "the metadata have not noted where the keys of topic {} lie",
                            topic.name
                        )))
                    }
                    Ok(outcome) => outcome,
                }
            });
            if is_strict(&entry.topic) {
                return change.await;
            }
            let failed_at = &entry.life.placing.failed_at;
            let is_paused = failed_at.lock().is_some_and(|at| at.elapsed() < PAUSE);
            if !is_paused {
                match timeout(BRIEFLY, change).await {
                    Ok(outcome @ (Ok(_) | Err(BrokerError::Message { .. }))) => return outcome,
                    _ => *failed_at.lock() = Some(Instant::now()),
                }
            }
            Ok(entry.hosted.homes.clone())
        })
    }

    async fn change_placement(&self, topic: &Topic, keys: &[Key<Vec<u8>>]) -> Result<Homes, BrokerError> {
        loop {
            let entry = self.same(topic).await?;
            let before = self.placement_of(&entry).await?;
            let next = self.placement_after(&entry, &before, keys);
            // What a sample has shown is stored after a refusal too, or each retry would read it again.
            let new = next.as_deref().unwrap_or(&before);
            if entry.hosted.homes.placement() == Some(new) || self.store_placement(&entry.topic, new).await? {
                return next.map(|next| next.into_owned().into());
            }
            sleep(RETRY).await;
        }
    }

    /// Returns false if another node has changed the placement since `topic` was read.
    pub(super) async fn store_placement(
        &self,
        topic: &Topic,
        placement: &Placement,
    ) -> Result<bool, BrokerError> {
        let mut table = TableChange::default();
        table.only_if(PLACEMENT, topic.table.get(PLACEMENT).cloned()).set(PLACEMENT, placement.stored());
        match self.shards.note_in_table(topic, table).await {
            Err(BrokerError::Table(TableRefusal::Changed(_))) => Ok(false),
            stored => stored.map(|_| true),
        }
    }
}
