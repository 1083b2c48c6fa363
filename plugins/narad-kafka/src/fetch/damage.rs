//! Tells a consumer about damaged records once, and then lets it pass them.
//!
//! Kafka's clients never report a gap in the offsets, because compaction leaves gaps too. They do report
//! `CORRUPT_MESSAGE`, and ask for the same offset again if their application goes on.

use std::collections::HashMap;

use narad_broker::{Offset, PartitionId, ReadFrom};
use parking_lot::Mutex;

/// The offset at which one connection has last got the error, for each damaged partition.
#[derive(Debug, Default)]
pub(crate) struct ToldDamage(Mutex<HashMap<String, HashMap<PartitionId, Offset>>>);

impl ToldDamage {
    /// Notes that the client gets the error for this read.
    pub(super) fn note(&self, read: &ReadFrom<'_>) {
        self.0.lock().entry(read.topic.to_owned()).or_default().insert(read.partition, read.from);
    }

    /// Lets each read pass the damage that it has got the error for.
    pub(super) fn allow(&self, reads: &mut [ReadFrom<'_>]) {
        let told = self.0.lock();
        for read in reads {
            let offset = told.get(read.topic).and_then(|partitions| partitions.get(&read.partition));
            read.skips_damage = offset == Some(&read.from);
        }
    }
}
