//! Makes the ids of members, and tells them from those that an earlier coordinator has made (KA-55).

use uuid::{Uuid, fmt::Hyphenated};

use super::member::MAX_NAME_BYTES;

/// Each id ends with a UUID. Its first 32 bits are those of this run of the front end, and the others are random.
pub(super) struct MemberIds {
    run: u32,
}

impl Default for MemberIds {
    fn default() -> Self {
        Self { run: rand::random() }
    }
}

impl MemberIds {
    /// Returns an id that was never given before, also not by an earlier process.
    pub(super) fn make(&self, prefix: &str) -> String {
        let prefix: String = prefix.chars().take(200).collect();
        format!("{prefix}-{}", Uuid::from_fields(self.run, rand::random(), rand::random(), &rand::random()))
    }

    /// Returns true if `id` is from before a restart, or from another node.
    pub(super) fn is_inherited(&self, id: &str) -> bool {
        let end = id.len().checked_sub(Hyphenated::LENGTH).and_then(|start| id.get(start..));
        let uuid = end.and_then(|end| Uuid::try_parse(end).ok());
        id.len() <= MAX_NAME_BYTES && uuid.is_some_and(|uuid| uuid.as_fields().0 != self.run)
    }
}
