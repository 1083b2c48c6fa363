//! Keeps the stored placement of a topic true. It changes a few times in a topic's life, before the write that needs it.
//!
//! A compacted or ordered topic takes that write only once the change is stored. Other topics refuse nothing, and do not
//! depend on the leader.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use narad_meta::{TableChange, TableRefusal, Topic, TopicChange};
use narad_produce_log::partitioner;
use parking_lot::{Mutex, Once};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use super::{
    Key, KeyHash, Keyed, Placement,
    rule::{PLACEMENT, is_strict},
};
use crate::{
    BrokerError,
    routing::{RETRY, TAKEOVER, TopicRef},
    topics::{TopicEntry, Topics},
};

/// How long a write waits for a change that it does not depend on.
const BRIEFLY: Duration = Duration::from_secs(1);
/// The pause after such a change has failed.
const PAUSE: Duration = Duration::from_secs(10);
/// Keys prove a hash if they would agree with it by chance once in so many topics.
const PROOF: u64 = 1 << 20;

/// What a process needs to change the placement of a topic.
#[derive(Debug, Default)]
pub(in crate::topics) struct Placing {
    turn: Arc<tokio::sync::Mutex<()>>,
    /// Hashes of the first keys of an ordered topic.
    seen: Mutex<BTreeSet<u64>>,
    logged: Once,
}

impl Placing {
    /// Notes keys that agree with the topic's hashes. Returns true once there are too many for that to be chance.
    fn prove<'k>(&self, topic: &Topic, mut keys: impl Iterator<Item = &'k [u8]>) -> bool {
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

/// Like [`Placement::after`]. Also fixes the hash of an ordered topic once it is proven, so that Kafka producers with
/// different hashes cannot share the topic. A changelog must not get this: its program may put a key anywhere at any time.
fn after<'p>(
    entry: &TopicEntry,
    placement: &'p Placement,
    messages: &[impl Keyed],
) -> Result<Cow<'p, Placement>, BrokerError> {
    let mut next = placement.after(&entry.topic, messages).inspect_err(|refusal| {
        // Some of Kafka's clients show only the code of an error.
        entry.life.placing.logged.call_once(|| {
            tracing::warn!(topic = %entry.topic.name, %refusal, "a key is refused; later ones are not logged");
        });
    })?;
    if entry.topic.settings.ordered
        && let Placement::Hashed { hashes, fixed: false } = &*next
        && entry.life.placing.prove(&entry.topic, messages.iter().map(|one| one.key().bytes))
    {
        next = Cow::Owned(Placement::Hashed { hashes: hashes.clone(), fixed: true });
    }
    Ok(next)
}

/// Returns the hash for `messages`, unless the placement must be found or changed first.
#[inline]
fn known_hash(entry: &TopicEntry, messages: &[impl Keyed]) -> Result<Option<KeyHash>, BrokerError> {
    let Some(placement) = &entry.placement else {
        let is_strict = entry.topic.settings.ordered || entry.hosted.is_compacted;
        let matters = |key: Key<&[u8]>| !key.bytes.is_empty() && (is_strict || key.is_record);
        let matters = entry.topic.settings.partitions > 1 && messages.iter().map(Keyed::key).any(matters);
        return Ok((!matters).then_some(KeyHash::Narad));
    };
    Ok(matches!(after(entry, placement, messages)?, Cow::Borrowed(_)).then(|| placement.hash()))
}

impl Topics {
    /// Returns the hash for those of `messages` that name no partition. Call it before they are written.
    ///
    /// # Errors
    /// Only in a compacted or ordered topic. `Message` names the first one whose key could get a second partition. `Away`,
    /// or a failure of the metastore, if the placement had to change and could not.
    #[inline]
    pub(crate) async fn place_keys(
        self: &Arc<Self>,
        entry: &TopicEntry,
        messages: &[impl Keyed],
    ) -> Result<KeyHash, BrokerError> {
        if let Some(hash) = known_hash(entry, messages)? {
            return Ok(hash);
        }
        let keys = messages.iter().map(Keyed::key).map(|key| key.with(key.bytes.to_vec())).collect();
        self.place_anew(entry, keys).await
    }

    fn place_anew<'a>(
        self: &'a Arc<Self>,
        entry: &'a TopicEntry,
        keys: Vec<Key<Vec<u8>>>,
    ) -> BoxFuture<'a, Result<KeyHash, BrokerError>> {
        Box::pin(async move {
            if !is_strict(&entry.topic) {
                return Ok(self.try_to_place(entry, keys).await);
            }
            entry.hosted.check_served()?;
            let change = async {
                let _turn = entry.life.placing.turn.lock().await;
                self.change_placement(&entry.topic, &keys).await
            };
            match timeout(TAKEOVER, change).await {
                // No message is in doubt, so the producer may try again.
                Ok(Err(BrokerError::InDoubt(_) | BrokerError::Unconfirmed)) | Err(_) => {
                    let topic = &entry.topic.name;
                    Err(BrokerError::Away(format!(
                        "the metadata have not noted where the keys of topic {topic} lie"
                    )))
                }
                Ok(outcome) => outcome,
            }
        })
    }

    /// Changes the placement in the background, unless a change runs. Returns the best hash that is known soon.
    async fn try_to_place(self: &Arc<Self>, entry: &TopicEntry, keys: Vec<Key<Vec<u8>>>) -> KeyHash {
        let known = entry.placement.as_ref().map_or(KeyHash::Narad, Placement::hash);
        let Ok(turn) = Arc::clone(&entry.life.placing.turn).try_lock_owned() else { return known };
        let (done, changed) = oneshot::channel();
        let topics = Arc::clone(self);
        let topic = Arc::clone(&entry.topic);
        tokio::spawn(async move {
            let outcome = timeout(TAKEOVER, topics.change_placement(&topic, &keys)).await;
            drop((topics, keys));
            if let Ok(Ok(hash)) = outcome {
                drop(turn);
                _ = done.send(hash);
            } else {
                drop(done);
                sleep(PAUSE).await;
            }
        });
        timeout(BRIEFLY, changed).await.ok().and_then(Result::ok).unwrap_or(known)
    }

    async fn change_placement(&self, topic: &Topic, keys: &[Key<Vec<u8>>]) -> Result<KeyHash, BrokerError> {
        loop {
            let entry = self.same(topic).await?;
            let before = self.placement_of(&entry).await?;
            let next = after(&entry, &before, keys);
            // What a sample has shown is stored after a refusal too, or each retry would read it again.
            let new = next.as_deref().unwrap_or(&before);
            if entry.placement.as_ref() == Some(new) || self.store_placement(&entry.topic, new).await? {
                return next.map(|next| next.hash());
            }
            sleep(RETRY).await;
        }
    }

    async fn placement_of(&self, entry: &TopicEntry) -> Result<Placement, BrokerError> {
        if let Some(placement) = &entry.placement {
            return Ok(placement.clone());
        }
        let found = self.sample_keys(&entry.hosted).await?;
        let mut placement = Placement::explaining(&entry.topic, &found);
        if let Placement::Hashed { fixed, .. } = &mut placement
            && entry.topic.settings.ordered
        {
            *fixed |= entry.life.placing.prove(&entry.topic, found.iter().map(|one| &*one.key));
        }
        Ok(placement)
    }

    /// Returns false if another node has changed the placement since `topic` was read.
    async fn store_placement(&self, topic: &Topic, placement: &Placement) -> Result<bool, BrokerError> {
        let mut table = TableChange::default();
        table.only_if(PLACEMENT, topic.table.get(PLACEMENT).cloned()).set(PLACEMENT, placement.stored(topic));
        let meta = self.meta.clone();
        let TopicRef { name, id } = TopicRef::of(topic);
        let store = async move { Ok(meta.update_table(&name, id, table, TopicChange::default()).await?) };
        match self.shards.note(store).await? {
            Ok(_) => Ok(true),
            Err(TableRefusal::Changed(_)) => Ok(false),
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// Prepares a topic for the copies from a parent.
    ///
    /// # Errors
    /// `Invalid` if it is compacted or ordered, and the copies would give its keys second partitions.
    pub(in crate::topics) async fn place_copies(&self, child: &Topic) -> Result<(), BrokerError> {
        loop {
            let entry = self.same(child).await?;
            let is_strict = is_strict(&entry.topic);
            if entry.topic.settings.partitions == 1 || (entry.placement.is_none() && !is_strict) {
                return Ok(());
            }
            let before = self.placement_of(&entry).await?;
            let next = before.with_copies();
            if next == before || before == Placement::Unused {
                return Ok(());
            }
            if is_strict && next != Placement::own() {
                let reason = format!(
                    "the producers of topic {} have picked other partitions for its keys than copies would get: \
                     use a new topic as the child",
                    child.name
                );
                return Err(BrokerError::invalid("child", reason));
            }
            if self.store_placement(&entry.topic, &next).await? {
                return Ok(());
            }
            sleep(RETRY).await;
        }
    }
}
