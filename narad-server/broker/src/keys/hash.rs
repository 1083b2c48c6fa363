//! The hashes by which producers pick the partition of a key. Stored data depend on them, so none may ever change.

use narad_core::identity::PartitionId;
use narad_queue::partitioner;
use serde::{Deserialize, Serialize};

/// A way to pick the partition of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum KeyHash {
    /// The broker's own.
    Narad,
    /// That of Java's client, and of most others.
    Murmur2,
    /// That of librdkafka.
    Crc32,
    /// That of sarama. Unlike the broker, it takes the hash for a signed number.
    Fnv1a,
}

impl KeyHash {
    /// All hashes, Java's first.
    pub(super) const ALL: [Self; 4] = [Self::Murmur2, Self::Crc32, Self::Fnv1a, Self::Narad];

    /// Returns all hashes, this one first.
    pub(super) fn and_others(self) -> impl Iterator<Item = Self> {
        [self].into_iter().chain(Self::ALL.into_iter().filter(move |&other| other != self))
    }

    /// Returns the partition of `key` among `partitions`.
    #[inline]
    pub(crate) fn partition(self, key: &[u8], partitions: u32) -> PartitionId {
        let hash = match self {
            Self::Narad => return partitioner::of_key(key, partitions),
            Self::Murmur2 => murmur2(key) & 0x7FFF_FFFF,
            Self::Crc32 => crc32fast::hash(key),
            Self::Fnv1a => fnv_1a(key).cast_signed().unsigned_abs(),
        };
        PartitionId(hash.checked_rem(partitions).unwrap_or(0))
    }

    /// Returns the name that users see.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Narad => "narad",
            Self::Murmur2 => "murmur2",
            Self::Crc32 => "crc32",
            Self::Fnv1a => "fnv1a",
        }
    }

    /// Returns how a producer of Kafka gets this hash.
    pub(super) fn advice(self) -> &'static str {
        match self {
            Self::Narad => "no client of Kafka has that hash, so purge the topic or use a new one",
            Self::Murmur2 => {
                "set partitioner=murmur2_random in librdkafka, or use the default of Java's client"
            }
            Self::Crc32 => "use librdkafka with partitioner=consistent_random, its default",
            Self::Fnv1a => "set partitioner=fnv1a_random in librdkafka, or use the default of sarama",
        }
    }
}

fn fnv_1a(key: &[u8]) -> u32 {
    key.iter().fold(0x811C_9DC5, |hash, &byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

/// The 32-bit MurmurHash2, with Kafka's seed.
fn murmur2(key: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_B28C;
    const FACTOR: u32 = 0x5BD1_E995;
    let (words, rest) = key.as_chunks();
    let mut hash = SEED ^ u32::try_from(key.len()).unwrap_or(u32::MAX);
    for &word in words {
        let word = u32::from_le_bytes(word).wrapping_mul(FACTOR);
        hash = hash.wrapping_mul(FACTOR) ^ (word ^ (word >> 24)).wrapping_mul(FACTOR);
    }
    if !rest.is_empty() {
        let word = rest.iter().rfold(0, |word, &byte| (word << 8) | u32::from(byte));
        hash = (hash ^ word).wrapping_mul(FACTOR);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(FACTOR);
    hash ^ (hash >> 15)
}
