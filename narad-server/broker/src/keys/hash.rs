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
    /// All hashes, the likeliest first, for keys that came as messages.
    pub(super) const OF_MESSAGES: [Self; 4] = [Self::Narad, Self::Murmur2, Self::Crc32, Self::Fnv1a];
    /// All hashes, the likeliest first, for keys that came in batches of records.
    pub(super) const OF_RECORDS: [Self; 4] = [Self::Murmur2, Self::Crc32, Self::Fnv1a, Self::Narad];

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

    /// Returns the partitioner by which Kafka's clients get this hash, if they have one.
    pub(super) fn advice(self) -> Option<&'static str> {
        match self {
            Self::Narad => None,
            Self::Murmur2 => Some("of Java's client (murmur2_random in librdkafka)"),
            Self::Crc32 => Some("of librdkafka (CRC32)"),
            Self::Fnv1a => Some("of sarama (fnv1a_random in librdkafka)"),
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
