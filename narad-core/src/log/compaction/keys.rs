//! The newest offset of each key that a dirty record replaces.

use std::{
    hash::{BuildHasher, RandomState},
    num::NonZeroU32,
};

use foldhash::HashMap;
use siphasher::sip128::SipHasher13;

use crate::format::Offset;

/// So many keys fill a table of 2²¹ slots of 21 bytes. With the table that it grew from, that is 63 MiB.
const MOST_KEYS: usize = (1 << 21) / 8 * 7;

pub(super) type KeyHash = [u8; 16];

/// Keys are kept as hashes of 128 bits. The hash has a random key, so a producer cannot make two of them collide.
#[derive(Debug)]
pub(super) struct Keys {
    hasher: SipHasher13,
    /// The values count from `first`.
    newest: HashMap<KeyHash, u32>,
    first: Option<Offset>,
    most: usize,
}

impl Keys {
    pub(super) fn new(versions: NonZeroU32) -> Self {
        // Counting versions needs a second, larger table.
        let most = if versions == NonZeroU32::MIN { MOST_KEYS } else { MOST_KEYS / 2 };
        let random = RandomState::new();
        let hasher = SipHasher13::new_with_keys(random.hash_one(0), random.hash_one(1));
        Self { hasher, newest: HashMap::default(), first: None, most }
    }

    /// Notes a record. Offsets must ascend. Returns false if there is no room for it.
    pub(super) fn insert(&mut self, key: &[u8], offset: Offset) -> bool {
        let Ok(distance) = u32::try_from(offset.since(*self.first.get_or_insert(offset))) else {
            return false;
        };
        let has_room = self.newest.len() < self.most;
        if has_room {
            self.newest.insert(self.hash(key), distance);
        }
        has_room
    }

    pub(super) fn newest(&self, key: &[u8]) -> Option<Offset> {
        Some(self.first?.saturating_add((*self.newest.get(&self.hash(key))?).into()))
    }

    pub(super) fn hash(&self, key: &[u8]) -> KeyHash {
        self.hasher.hash(key).as_bytes()
    }

    pub(super) fn hashes(&self) -> impl Iterator<Item = KeyHash> {
        self.newest.keys().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cp_30_a_full_map_takes_no_more_and_stays_below_64_mib() {
        let mut keys = Keys::new(NonZeroU32::MIN);

        let taken = (0..u32::MAX).take_while(|n| keys.insert(&n.to_be_bytes(), (*n).into())).count();

        assert_eq!(taken, MOST_KEYS);
        let slots = (keys.newest.capacity() / 7 * 8).next_power_of_two();
        assert!(slots * (size_of::<([u8; 16], u32)>() + 1) * 3 / 2 <= 64 << 20);
        assert_eq!(keys.newest(&77_u32.to_be_bytes()), Some(77.into()));
    }

    #[test]
    fn cp_30_an_offset_that_is_too_far_from_the_first_ends_the_map() {
        let mut keys = Keys::new(NonZeroU32::MIN);
        let first = Offset::new(1 << 40).unwrap();

        assert!(keys.insert(b"a", first) && keys.insert(b"b", first.saturating_add(u32::MAX.into())));
        assert!(!keys.insert(b"a", first.saturating_add(1 << 32)));
        assert_eq!(keys.newest(b"a"), Some(first));
    }
}
