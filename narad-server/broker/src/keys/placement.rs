//! What a topic stores of where its keys lie.

use std::{collections::BTreeMap, sync::Arc};

use narad_core::identity::PartitionId;
use narad_meta::{PLACEMENT, Topic};
use narad_queue::partitioner;
use serde::{Deserialize, Serialize};

use super::KeyHash;

/// The partitions of single keys, by [`partitioner::hash`].
type Exceptions = Option<Arc<BTreeMap<u64, u32>>>;

/// Where the keys of a topic lie.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Placement {
    /// The number of partitions for which it is true.
    pub(super) partitions: u32,
    /// Where the keys lie that are not in `first`.
    pub(crate) keys: Spread,
    /// Up to ten keys that an earlier release has put beside the hash of an ordered or compacted topic. No write adds one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) first: Exceptions,
    /// The random mark of a purge. The next key removes it, and so keeps that purge from resetting the placement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) purge: Option<u32>,
}

/// Which hashes explain the keys of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Spread {
    /// All do, because there are no keys yet. The broker would use this one.
    Unused(KeyHash),
    /// These do. The broker uses the first.
    Likely(Vec<KeyHash>),
    /// Only this one does.
    Fixed(KeyHash),
    /// None does, because producers have chosen other partitions.
    Chosen,
    /// None does, but the broker goes on with this hash: the topic has grown, or gets copies from a parent.
    Scattered(KeyHash),
}

impl Spread {
    /// Returns the spread of keys that only `hashes` explain.
    pub(super) fn left(hashes: impl Iterator<Item = KeyHash>) -> Self {
        let hashes: Vec<_> = hashes.collect();
        match *hashes {
            [] => Self::Chosen,
            [hash] => Self::Fixed(hash),
            _ => Self::Likely(hashes),
        }
    }
}

impl Placement {
    pub(crate) fn new(topic: &Topic, keys: Spread) -> Self {
        Self { partitions: topic.settings.partitions, keys, first: None, purge: None }
    }

    /// Returns the placement that `topic` has stored, as it is after a growth or a new parent.
    pub(crate) fn of(topic: &Topic) -> Option<Self> {
        let mut stored: Self = serde_json::from_str(topic.table.get(PLACEMENT)?).ok()?;
        if stored.partitions != topic.settings.partitions {
            stored.partitions = topic.settings.partitions;
            stored.first = None;
            if let Spread::Likely(_) | Spread::Fixed(_) = stored.keys {
                stored.keys = Spread::Scattered(stored.hash());
            }
        }
        Some(if topic.parent.is_some() { stored.of_child() } else { stored })
    }

    /// Returns the value of [`PLACEMENT`].
    pub(crate) fn stored(&self) -> Option<String> {
        serde_json::to_string(self).ok()
    }

    /// Returns the placement once copies from a parent bring any number of keys.
    pub(crate) fn of_child(self) -> Self {
        let keys = match self.keys {
            Spread::Chosen | Spread::Scattered(_) => Spread::Scattered(self.hash()),
            _ => Spread::Fixed(self.hash()),
        };
        Self { keys, ..self }
    }

    /// Returns the placement once `topic` has no messages. A child keeps its hash, because copies can come at any time.
    pub(crate) fn purged(&self, topic: &Topic) -> Self {
        match topic.parent {
            Some(_) => Self { keys: Spread::Fixed(self.hash()), purge: None, ..self.clone() },
            None => Self::new(topic, Spread::Unused(KeyHash::Murmur2)),
        }
    }

    /// Returns the hash by which the broker places keys.
    #[inline]
    pub(crate) fn hash(&self) -> KeyHash {
        match &self.keys {
            Spread::Unused(hash) | Spread::Fixed(hash) | Spread::Scattered(hash) => *hash,
            Spread::Likely(hashes) => hashes.first().copied().unwrap_or(KeyHash::Murmur2),
            Spread::Chosen => KeyHash::Murmur2,
        }
    }
}

/// Returns the partition of `key` if it is one of `exceptions`.
#[inline]
pub(super) fn excepted(exceptions: &Exceptions, key: &[u8]) -> Option<PartitionId> {
    exceptions.as_ref()?.get(&partitioner::hash(key)).copied().map(PartitionId)
}

/// Gives the keys of a write their partitions. Keep it until the write has ended.
#[derive(Debug)]
pub(crate) struct Homes {
    hash: KeyHash,
    first: Exceptions,
    _writing: Option<Arc<()>>,
}

impl Homes {
    /// A topic without a placement has the broker's own hash. `writing` shows a purge that the write runs.
    #[inline]
    pub(crate) fn new(placement: Option<&Placement>, writing: Option<Arc<()>>) -> Self {
        Self {
            hash: placement.map_or(KeyHash::Narad, Placement::hash),
            first: placement.and_then(|placement| placement.first.clone()),
            _writing: writing,
        }
    }

    /// Returns the partition of `key` among `partitions`.
    #[inline]
    pub(crate) fn partition(&self, key: &[u8], partitions: u32) -> PartitionId {
        excepted(&self.first, key).unwrap_or_else(|| self.hash.partition(key, partitions))
    }
}
