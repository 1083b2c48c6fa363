//! Decides what happens to a record that was read for a consumer: most are delivered, some have to wait.

use std::time::Duration;

use crate::partitioner;
use narad_core::format::{Headers, Record};

use super::{Receipt, due::Due, partition::PartitionQueue, shared::Shared, topic::State};
use crate::headers::GROUP;

impl State {
    /// Starts the lease of a record for `length`, and returns how often the record was delivered, including this time.
    /// Returns `None` if it is not to be delivered now, or if retention has ended the lease.
    pub(super) fn deliver(
        &mut self,
        grant: &Receipt,
        record: &Record,
        now: Duration,
        length: Duration,
        shared: &Shared,
    ) -> Option<u32> {
        let &Receipt { partition, offset, nonce } = grant;
        let (is_ours, due) =
            if record.headers.is_empty() { (true, None) } else { self.read(&record.headers, shared) };
        let key = (self.topic.ordered && !record.key.is_empty()).then(|| partitioner::hash(&record.key));
        // No message of a key is settled before one that is parked, or may be parked later.
        let is_behind = |(key, queue): (u64, &PartitionQueue)| {
            queue.is_behind_parked(key, offset) || queue.before_in_key(key, offset).is_some()
        };
        if !is_ours && !key.zip(self.queue(partition)).is_some_and(is_behind) {
            // This dead letter was moved back for another group only.
            self.change(partition, |queue| queue.ack(offset, nonce, now))?.ok()?;
            self.record(partition);
            return None;
        }
        self.change(partition, |queue| {
            if let Some(key) = key
                && !queue.keep_order(offset, nonce, key).ok()?
            {
                None
            } else if let Some(due) = due.filter(|due| due.left(shared.clocks()) > 0) {
                queue.postpone(offset, nonce, due).ok()?;
                None
            } else {
                queue.deliver(offset, nonce, now, length).ok()
            }
        })?
    }

    /// Frees the memory of records that were read and have to wait. `grants` are sorted by partition and offset.
    pub(super) fn uncache(&mut self, grants: &[Receipt]) {
        for run in grants.chunk_by(|one, next| one.partition == next.partition) {
            if let Some((first, last)) = run.first().zip(run.last())
                && let Some(log) = self.cell(first.partition).and_then(|cell| cell.log.as_ref())
            {
                log.uncache(first.offset..last.offset.saturating_add(1));
            }
        }
    }

    /// Returns whether a message is for this group, and when it is due.
    pub(super) fn read(&self, headers: &Headers, shared: &Shared) -> (bool, Option<Due>) {
        let group = headers.get(GROUP);
        (group.is_none_or(|group| group == self.topic.group.name.as_bytes()), shared.due(headers))
    }
}
