//! Removes what the consumer files say about records that their log has lost, before new records get their offsets.
//!
//! Positions and details each have two copies, and one of them is always durable. So a cut is safe once neither copy
//! reaches beyond the log. The newer copy alone proves nothing: it may be only in the page cache.
//! `consumer.offset` has one copy, which keeps its old content if a sync fails.

use std::sync::Arc;

use super::{ConsumerDetails, details_files, fit, recover};
use crate::{
    Error, Result,
    disk::Disk,
    format::Offset,
    identity::PartitionId,
    store::{Store, TopicSpec, layout::PartitionPaths},
};

/// One for each copy, plus one that may only sync an earlier write.
const MOST_WRITES: usize = 3;

impl Store {
    /// Durably corrects a partition's position if its files say that offsets from `end` on are settled. Call it before
    /// the first commit to the open log. Blocking.
    ///
    /// # Errors
    /// The files could not be read or written.
    pub fn cut_position(&self, spec: &TopicSpec, partition: PartitionId, end: Offset) -> Result<()> {
        let is_beyond = |disk: &dyn Disk, paths: &_| Ok(recover(disk, paths)?.furthest >= Some(end));
        self.write_while(spec, partition, is_beyond, || {
            let mut position = self.consumer_position(spec, partition)?;
            fit(&mut position, Offset::ZERO, end);
            self.record_position(spec, partition, position);
            Ok(())
        })
    }

    /// Durably replaces a partition's stored details with `details`, if `is_beyond` is true for one of their copies. A
    /// missing copy counts as empty. Blocking.
    ///
    /// # Errors
    /// The files could not be read or written.
    pub fn cut_details(
        &self,
        spec: &TopicSpec,
        partition: PartitionId,
        details: Arc<dyn ConsumerDetails>,
        is_beyond: impl Fn(&[u8]) -> bool,
    ) -> Result<()> {
        let is_beyond = |disk: &dyn Disk, paths: &_| {
            Ok(details_files::read(disk, paths)?
                .into_iter()
                .any(|copy| is_beyond(&copy.unwrap_or_default().content)))
        };
        self.write_while(spec, partition, is_beyond, || {
            self.record_details(spec, partition, Arc::clone(&details));
            Ok(())
        })
    }

    /// Calls `record` and syncs the result, until the files of the partition are no longer beyond its log.
    fn write_while(
        &self,
        spec: &TopicSpec,
        partition: PartitionId,
        is_beyond: impl Fn(&dyn Disk, &PartitionPaths) -> Result<bool>,
        record: impl Fn() -> Result<()>,
    ) -> Result<()> {
        let store = &*self.inner;
        let topic = store.topic_of(spec, partition)?;
        let is_beyond = || {
            let guarded = topic.directory.lock_partition(partition);
            let paths = guarded.existing(store, spec.incarnation)?;
            paths.map_or(Ok(false), |paths| is_beyond(&**store.runtime.disk(), &paths))
        };
        store.committer.update_journal(store, spec.incarnation)?;
        let mut writes = 0..MOST_WRITES;
        while is_beyond()? {
            writes
                .next()
                .ok_or(Error::Internal { what: "the files of consumers stay beyond the end of their log" })?;
            record()?;
            store.committer.pass(store, store.now(), true).1?;
        }
        Ok(())
    }
}
