//! The policy that never asks for a sync.

use narad_core::plugin::{SyncDecision, SyncPolicy, Unsynced};

/// Never asks for a sync. Use it for caches and tests.
///
/// After a crash of the process, written records are still there, because the system has them. A power loss or a crash
/// of the system loses everything since the last sync. The log still syncs at a commit, when it seals a segment, and
/// when it closes. So the loss is at most one segment, 64 MiB by default. The log itself stays sound: the next open
/// cuts off an unfinished write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Never;

impl SyncPolicy for Never {
    fn name(&self) -> &str {
        "never"
    }

    fn decide(&self, _: &Unsynced) -> SyncDecision {
        SyncDecision::NotYet
    }
}
