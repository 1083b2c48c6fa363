//! The ids of messages and requests. They look like random UUIDs.

use std::sync::atomic::{AtomicU64, Ordering};

use uuid::Uuid;

/// How many sequence numbers a millisecond has, as a power of two.
const PER_MS: u32 = 20;

/// An id. That of a FIFO message holds its sequence number, so the answer to a duplicate needs only the first id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Id(pub(crate) u128);

impl Id {
    pub(crate) fn random() -> Self {
        Self::from_bits(rand::random())
    }

    /// Sets the bits that say "UUID, version 4".
    pub(super) fn from_bits(bits: u128) -> Self {
        Self(bits & !(0xF << 76 | 0x3 << 62) | 0x4 << 76 | 0x2 << 62)
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        u128::from_str_radix(&text.replace('-', ""), 16).ok().map(Self)
    }

    /// Returns the id with `sequence` in its first 48 and its last 16 bits.
    fn with_sequence(self, sequence: u64) -> Self {
        let sequence = u128::from(sequence);
        Self(self.0 & ((1 << 80) - (1 << 16)) | (sequence >> 16) << 80 | sequence & 0xFFFF)
    }

    pub(crate) fn sequence_number(self) -> String {
        sequence_number((self.0 >> 80 << 16 | self.0 & 0xFFFF) as u64)
    }

    pub(crate) fn text(self) -> String {
        Uuid::from_u128(self.0).hyphenated().encode_lower(&mut Uuid::encode_buffer()).to_owned()
    }
}

/// Gives out ids with rising sequence numbers. These follow the clock, so they also rise over restarts and across nodes.
#[derive(Debug, Default)]
pub(crate) struct Sequence(AtomicU64);

impl Sequence {
    pub(crate) fn next(&self, now_ms: i64) -> Id {
        self.0.fetch_max(first_of(now_ms), Ordering::Relaxed);
        Id::random().with_sequence(self.0.fetch_add(1, Ordering::Relaxed))
    }
}

fn first_of(unix_ms: i64) -> u64 {
    unix_ms.cast_unsigned() << PER_MS
}

/// Returns the sequence number of a message that was not sent over SQS.
pub(super) fn sequence_number_at(committed_at_ms: i64, offset: u64) -> String {
    sequence_number(first_of(committed_at_ms) | offset & ((1 << PER_MS) - 1))
}

/// All numbers have 20 digits, so clients can also compare them as text.
fn sequence_number(sequence: u64) -> String {
    ((1 << 64) + u128::from(sequence)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_numbers_rise_also_if_the_clock_goes_back_and_can_be_read_from_the_id() {
        let sequence = Sequence::default();

        let ids = [5, 5, 4, 1_800_000_000_000].map(|now_ms| sequence.next(now_ms));

        let numbers = ids.map(|id| Id::parse(&id.text()).unwrap().sequence_number());
        assert!(numbers.is_sorted_by(|one, next| one < next), "{numbers:?}");
        assert_eq!(numbers[3], sequence_number_at(1_800_000_000_000, 0));
        assert!(ids.iter().all(|id| id.text().len() == 36 && &id.text()[14..15] == "4"));
    }
}
