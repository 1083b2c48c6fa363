//! The sync policy of the produce log.

use std::sync::Arc;

use narad_core::plugin::{CommitWait, NextCommit, SyncDecision, SyncPolicy, Synced, Unsynced};

/// A policy whose commits begin at once. `intake.rs` has already waited as long as the inner policy says.
#[derive(Debug)]
pub(crate) struct WithoutWait(pub(crate) Arc<dyn SyncPolicy>);

impl SyncPolicy for WithoutWait {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn decide(&self, unsynced: &Unsynced) -> SyncDecision {
        self.0.decide(unsynced)
    }

    fn synced(&self, synced: &Synced) {
        self.0.synced(synced);
    }

    fn commit_wait(&self, _: &NextCommit) -> CommitWait {
        CommitWait::default()
    }
}
