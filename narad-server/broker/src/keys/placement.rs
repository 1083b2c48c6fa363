//! What a topic stores of where its keys lie.

use std::{collections::BTreeMap, sync::Arc};

use narad_core::identity::PartitionId;
use narad_meta::Topic;
use narad_queue::partitioner;
use serde::{Deserialize, Serialize};

use super::KeyHash;

/// The key of the placement in a topic's table.
pub(crate) const PLACEMENT: &str = "narad.placement";

/// Where the keys of a topic lie.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Placement {
    /// The number of partitions for which it is true.
    pub(super) partitions: u32,
    /// Where the keys lie that are not in `first`.
    pub(crate) keys: Spread,
    /// The partitions of the first keys that the broker has placed, by [`partitioner::hash`]. They do not bind the topic to
    /// a hash, so a few trial messages lock no producer out.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) first: BTreeMap<u64, u32>,
}

/// How keys are spread over partitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Spread {
    /// There are none yet. The broker would use this hash.
    Unused(KeyHash),
    /// Producers have put each key where each of these hashes would, perhaps by chance. The broker uses the first.
    Likely(Vec<KeyHash>),
    /// The topic relies on this hash.
    Fixed(KeyHash),
    /// Producers have picked all partitions, and no known hash explains them.
    Chosen,
    /// A key may lie in several partitions. The broker goes on with this hash.
    Scattered(KeyHash),
}

impl Placement {
    pub(crate) fn new(topic: &Topic, keys: Spread) -> Self {
        Self { partitions: topic.settings.partitions, keys, first: BTreeMap::new() }
    }

    /// Returns the placement that `topic` has stored, as it is after a growth or a new parent.
    fn of(topic: &Topic) -> Option<Self> {
        let mut stored: Self = serde_json::from_str(topic.table.get(PLACEMENT)?).ok()?;
        if stored.partitions != topic.settings.partitions {
            // Kafka's producers hear of new partitions minutes later, so no hash may refuse their records any more.
            let has_moved =
                !stored.first.is_empty() || !matches!(stored.keys, Spread::Unused(_) | Spread::Chosen);
            stored = Self::new(topic, if has_moved { Spread::Scattered(stored.hash()) } else { stored.keys });
        }
        Some(if topic.parent.is_some() { stored.relied_on() } else { stored })
    }

    /// Returns the value of [`PLACEMENT`].
    pub(crate) fn stored(&self) -> Option<String> {
        serde_json::to_string(self).ok()
    }

    /// Returns the placement once the broker places any number of keys by its hash.
    pub(crate) fn relied_on(mut self) -> Self {
        if let Spread::Unused(_) = self.keys {
            // This hash has placed them.
            self.first.clear();
        }
        self.keys = match self.keys {
            Spread::Chosen | Spread::Scattered(_) => Spread::Scattered(self.hash()),
            _ => Spread::Fixed(self.hash()),
        };
        self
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

    /// Returns the partition of `key` if it is one of the first keys.
    #[inline]
    pub(super) fn of_first(&self, key: &[u8]) -> Option<PartitionId> {
        if self.first.is_empty() {
            return None;
        }
        self.first.get(&partitioner::hash(key)).copied().map(PartitionId)
    }
}

/// Gives keys their partitions. A topic without a stored placement has the broker's own hash.
#[derive(Debug, Clone, Default)]
pub(crate) struct Homes(Option<Arc<Placement>>);

impl Homes {
    pub(crate) fn of(topic: &Topic) -> Self {
        Self(Placement::of(topic).map(Arc::new))
    }

    #[inline]
    pub(crate) fn placement(&self) -> Option<&Placement> {
        self.0.as_deref()
    }

    /// Returns the partition of `key` among `partitions`.
    #[inline]
    pub(crate) fn partition(&self, key: &[u8], partitions: u32) -> PartitionId {
        match self.placement() {
            None => KeyHash::Narad.partition(key, partitions),
            Some(known) => known.of_first(key).unwrap_or_else(|| known.hash().partition(key, partitions)),
        }
    }
}

impl From<Placement> for Homes {
    fn from(placement: Placement) -> Self {
        Self(Some(Arc::new(placement)))
    }
}
