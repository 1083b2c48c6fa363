//! Removes what a position says about records that its log has lost, before new records get their offsets.

use super::recover;
use crate::{
    Result,
    format::Offset,
    identity::PartitionId,
    store::{Store, TopicSpec},
};

impl Store {
    /// Corrects the position of an open log if its files say that offsets from `end` on are settled. Returns true if
    /// they do: call [`sync_positions`](Self::sync_positions) then, before the next commit. Blocking.
    ///
    /// # Errors
    /// As [`consumer_position`](Self::consumer_position).
    pub fn cut_position(&self, spec: &TopicSpec, partition: PartitionId, end: Offset) -> Result<bool> {
        let store = &*self.inner;
        store.check_open()?;
        spec.check(partition)?;
        let topic = store.topics.get_or_create(&spec.name)?;
        let stated = {
            let guarded = topic.directory.lock_partition(partition);
            let Some(paths) = guarded.existing(store, spec.incarnation)? else { return Ok(false) };
            recover(&**store.runtime.disk(), &paths)?.position
        };
        if stated.frontier.max(stated.acked.last().copied()) < Some(end) {
            return Ok(false);
        }
        store.recover_position(spec, partition).map(|_| true)
    }

    /// Writes all recorded positions and details now. They survive a power loss when this returns. Blocking.
    ///
    /// # Errors
    /// The first failure. Everything else is written anyway.
    pub fn sync_positions(&self) -> Result<()> {
        let store = &*self.inner;
        store.check_open()?;
        store.committer.pass(store, store.now(), true).1
    }
}
