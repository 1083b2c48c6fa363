//! Makes the ids of members, and tells them from those that an earlier coordinator has made (KA-55).

use std::{
    collections::HashSet,
    hash::{BuildHasher, RandomState},
};

use parking_lot::Mutex;
use uuid::{Uuid, fmt::Hyphenated};

use super::member::MAX_NAME_BYTES;

/// Tells our UUIDs from those that clients make. Its version is 8, which stands for a custom layout.
const OURS: (u16, u16) = (0x4e52, 0x8d01);
/// Beyond so many, the groups that have ended are forgotten.
const MAX_ENDED: usize = 100_000;

/// Each id ends with a UUID: 32 bits for this run of the front end, [`OURS`], and 64 random bits.
pub(super) struct MemberIds {
    run: u32,
    /// The hashes of the groups whose last member has gone in this run.
    ended: Mutex<HashSet<u64>>,
    hasher: RandomState,
}

impl Default for MemberIds {
    fn default() -> Self {
        Self { run: rand::random(), ended: Mutex::default(), hasher: RandomState::new() }
    }
}

impl MemberIds {
    /// Returns an id that was never given before, also not by an earlier process.
    pub(super) fn make(&self, prefix: &str) -> String {
        let prefix: String = prefix.chars().take(200).collect();
        format!("{prefix}-{}", Uuid::from_fields(self.run, OURS.0, OURS.1, &rand::random()))
    }

    /// Returns true if `id` is from before a restart, or from another node.
    pub(super) fn is_inherited(&self, id: &str) -> bool {
        let end = id.len().checked_sub(Hyphenated::LENGTH).and_then(|start| id.get(start..));
        let uuid = end.and_then(|end| Uuid::try_parse(end).ok());
        let fields = uuid.as_ref().map(Uuid::as_fields);
        id.len() <= MAX_NAME_BYTES && fields.is_some_and(|(run, a, b, _)| (a, b) == OURS && run != self.run)
    }

    /// Notes that the last member of a group has gone.
    pub(super) fn note_end(&self, group: &str) {
        let mut ended = self.ended.lock();
        if ended.len() >= MAX_ENDED {
            ended.clear();
        }
        ended.insert(self.hasher.hash_one(group));
    }

    /// Returns true if a group has had members in this run, and has lost them all.
    pub(super) fn has_ended(&self, group: &str) -> bool {
        self.ended.lock().contains(&self.hasher.hash_one(group))
    }
}
