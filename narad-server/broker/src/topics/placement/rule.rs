//! What is known of where the keys of a topic lie, and how a write changes that.
//!
//! A placement only moves one way: it loses hashes, becomes fixed, or ends without a hash. So a write that needs no change
//! of an old placement also fits each later one, and a node may use its copy of the metadata without asking the leader.

use std::borrow::Cow;

use narad_core::identity::PartitionId;
use narad_meta::Topic;
use serde::{Deserialize, Serialize};

use super::KeyHash;
use crate::BrokerError;

/// The key of the placement in a topic's table.
pub(super) const PLACEMENT: &str = "narad.placement";

/// The key of a message that is about to be written.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Key<B> {
    /// Empty if the message has no key.
    pub(crate) bytes: B,
    /// `None` if the broker is to pick it.
    pub(crate) partition: Option<PartitionId>,
    pub(crate) is_tombstone: bool,
    /// True if it comes in a batch of records, whose producer always picks the partition.
    pub(crate) is_record: bool,
}

/// A message in any form.
pub(crate) trait Keyed: Sync {
    fn key(&self) -> Key<&[u8]>;
}

impl<B: AsRef<[u8]>> Key<B> {
    /// Returns the key of a copy that the broker makes.
    pub(crate) fn of_copy(bytes: B, partition: Option<PartitionId>) -> Self {
        Self { bytes, partition, is_tombstone: false, is_record: false }
    }

    pub(super) fn with<C>(&self, bytes: C) -> Key<C> {
        Key { bytes, partition: self.partition, is_tombstone: self.is_tombstone, is_record: self.is_record }
    }
}

impl<B: AsRef<[u8]> + Sync> Keyed for Key<B> {
    fn key(&self) -> Key<&[u8]> {
        self.with(self.bytes.as_ref())
    }
}

/// Where the keys of a topic lie.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::topics) enum Placement {
    /// The topic has no keys yet.
    Unused,
    /// Each key lies where each of `hashes` puts it. The broker uses the first.
    Hashed {
        hashes: Vec<KeyHash>,
        /// True once the topic relies on a hash. Until then, its producers may have agreed with one by chance.
        fixed: bool,
    },
    /// Producers have picked all partitions, and no known hash explains them.
    Chosen,
    /// A key may lie in several partitions. The broker goes on with this hash.
    Scattered(KeyHash),
}

/// The value of [`PLACEMENT`].
#[derive(Serialize, Deserialize)]
struct Stored {
    /// The number of partitions for which `keys` is true.
    partitions: u32,
    keys: Placement,
}

/// Returns true if a key in a second partition would break a promise of the topic.
pub(super) fn is_strict(topic: &Topic) -> bool {
    topic.settings.ordered || topic.is_compacted()
}

impl Placement {
    /// Returns the placement that `topic` has stored, as it is after a growth or a new parent.
    pub(in crate::topics) fn of(topic: &Topic) -> Option<Self> {
        let Stored { partitions, keys } = serde_json::from_str(topic.table.get(PLACEMENT)?).ok()?;
        let has_grown = partitions != topic.settings.partitions && matches!(keys, Self::Hashed { .. });
        let keys = if has_grown { Self::Scattered(keys.hash()) } else { keys };
        Some(if topic.parent.is_some() { keys.with_copies() } else { keys })
    }

    /// Returns the value of [`PLACEMENT`].
    pub(super) fn stored(&self, topic: &Topic) -> Option<String> {
        serde_json::to_string(&Stored { partitions: topic.settings.partitions, keys: self.clone() }).ok()
    }

    /// Returns the placement of a topic whose keys the broker has placed by its own hash.
    pub(super) fn own() -> Self {
        Self::Hashed { hashes: vec![KeyHash::Narad], fixed: true }
    }

    /// Returns the placement once the topic gets copies from a parent. They go by the broker's own hash.
    pub(super) fn with_copies(&self) -> Self {
        match self {
            Self::Unused => Self::own(),
            Self::Hashed { hashes, .. } if hashes.contains(&KeyHash::Narad) => Self::own(),
            _ => Self::Scattered(KeyHash::Narad),
        }
    }

    /// Returns the hash by which the broker places keys.
    #[inline]
    pub(super) fn hash(&self) -> KeyHash {
        match self {
            Self::Hashed { hashes, .. } => hashes.first().copied().unwrap_or(KeyHash::Narad),
            Self::Scattered(hash) => *hash,
            Self::Unused | Self::Chosen => KeyHash::Narad,
        }
    }

    /// Returns the placement after `messages` are written. It is borrowed if they change nothing.
    ///
    /// # Errors
    /// `Message` names the first one that is refused.
    pub(super) fn after(&self, topic: &Topic, messages: &[impl Keyed]) -> Result<Cow<'_, Self>, BrokerError> {
        let mut placement = Cow::Borrowed(self);
        for (index, key) in messages.iter().map(Keyed::key).enumerate() {
            // A partition that the topic lacks is refused later.
            if !key.bytes.is_empty()
                && key.partition.is_none_or(|partition| partition.0 < topic.settings.partitions)
                && let Some(next) =
                    placement.step(topic, key).map_err(|why| BrokerError::invalid("key", why).at(index))?
            {
                placement = Cow::Owned(next);
            }
        }
        Ok(placement)
    }

    /// Returns the placement after one key, if that changes it. The error says why the key is refused.
    fn step(&self, topic: &Topic, key: Key<&[u8]>) -> Result<Option<Self>, String> {
        let home = |hash: KeyHash| hash.partition(key.bytes, topic.settings.partitions);
        Ok(match (self, key.partition) {
            (Self::Unused, None) => Some(Self::own()),
            (Self::Unused, Some(_)) => {
                let all = if key.is_record { KeyHash::OF_RECORDS } else { KeyHash::OF_MESSAGES };
                let any = Self::Hashed { hashes: all.into(), fixed: false };
                Some(any.step(topic, key)?.unwrap_or(any))
            }
            (Self::Hashed { hashes, fixed: true }, None) if hashes.len() == 1 => None,
            (Self::Hashed { hashes, fixed }, named) => {
                let partition = named.unwrap_or_else(|| home(self.hash()));
                let fits = |hash: &KeyHash| home(*hash) == partition;
                if hashes.iter().all(fits) && (*fixed || named.is_some()) {
                    return Ok(None);
                }
                let hashes: Vec<_> = hashes.iter().copied().filter(fits).collect();
                Some(match fixed {
                    _ if !hashes.is_empty() => Self::Hashed { hashes, fixed: *fixed || named.is_none() },
                    false => Self::Chosen,
                    true if is_strict(topic) => {
                        return Err(elsewhere(topic, self.hash(), home(self.hash()), partition));
                    }
                    true => Self::Scattered(self.hash()),
                })
            }
            (Self::Chosen, None) if is_strict(topic) => return Err(unknown(topic)),
            (Self::Chosen, None) => Some(Self::Scattered(KeyHash::Narad)),
            (Self::Scattered(hash), None) if key.is_tombstone && topic.is_compacted() => {
                return Err(scattered(topic, home(*hash)));
            }
            (Self::Chosen | Self::Scattered(_), _) => None,
        })
    }
}

fn kind(topic: &Topic) -> &'static str {
    if topic.is_compacted() { "compacted" } else { "ordered" }
}

fn elsewhere(topic: &Topic, hash: KeyHash, home: PartitionId, named: PartitionId) -> String {
    let way_out = match hash {
        KeyHash::Narad => {
            "send it over /v1 without a partition, or use a new topic to which the Kafka producer writes first"
        }
        _ => "give the producer that partitioner, or send it over /v1 without a partition",
    };
    format!(
        "the {} topic {} places its keys by {hash}, so this one belongs in partition {home}, not {named}: {way_out}",
        kind(topic),
        topic.name
    )
}

fn unknown(topic: &Topic) -> String {
    format!(
        "the producers of the {} topic {} pick partitions in a way that the broker does not know, \
         so it cannot find that of this key: name the partition",
        kind(topic),
        topic.name
    )
}

fn scattered(topic: &Topic, home: PartitionId) -> String {
    format!(
        "topic {} has keys in more than one partition, from a growth or from producers that disagreed, so a tombstone \
         could miss a value: erase the key, or name the partition. New messages of this key go to partition {home}",
        topic.name
    )
}
