//! Writes the summary of a partition's producers: after a roll, and before retention, compaction or a trim deletes marks.
//!
//! A failure is only logged. Deleting must go on while the disk is full, and the next load notices what is missing.

use std::{sync::Arc, time::Duration};

use narad_core::{
    Error,
    format::Offset,
    identity::PartitionId,
    log::Log,
    runtime::Runtime,
    store::{Store, TopicSpec},
};

use super::sequences::{Place, Sequences, Shape};
use crate::{
    shard::{Hosted, Shard},
    tasks::{blocking, periodically},
};

/// How often the logs are checked for rolls that other writers have caused.
const PAUSE: Duration = Duration::from_secs(60);

pub(super) fn place(runtime: &Runtime, hosted: &Hosted, partition: PartitionId, log: Log) -> Place {
    Place { runtime: runtime.clone(), log, start: hosted.history.of(partition).start }
}

/// Sums up the marks below `end`. Blocks.
pub(in crate::shard) fn before_deleting(runtime: &Runtime, hosted: &Hosted, log: &Log, end: Offset) {
    let partition = log.identity().partition;
    let Some(state) = hosted.partition(partition) else { return };
    match state.sequences.lock().sum_up(&place(runtime, hosted, partition, log.clone()), end) {
        Ok(()) | Err(Error::Closed) => {}
        Err(error) => {
            tracing::warn!(log = %log.identity(), %error, "the summary of the producers could not be written");
        }
    }
}

/// Sums up all marks of a partition, if its log is open. Blocks.
pub(in crate::shard) fn before_compaction(
    runtime: &Runtime,
    store: &Store,
    hosted: &Hosted,
    partition: PartitionId,
) {
    let (Some(state), Ok(spec)) = (hosted.partition(partition), hosted.spec()) else { return };
    let log = open_log(&state.sequences.lock(), store, spec, partition);
    if let Some(log) = log {
        before_deleting(runtime, hosted, &log, log.high_watermark());
    }
}

/// Returns the open log of a partition that may have marks. Asks the store rarely, because that keeps an idle log open.
fn open_log(sequences: &Sequences, store: &Store, spec: &TopicSpec, partition: PartitionId) -> Option<Log> {
    if sequences.is_unused() {
        return None;
    }
    sequences.log().cloned().or_else(|| store.opened(spec, partition))
}

impl Shard {
    /// Sums up the marks that a trim is about to delete.
    pub(in crate::shard) async fn sum_up_before_trim(&self, hosted: &Hosted, log: &Log, before: Offset) {
        let Some(hosted) = self.catalog.cached(&hosted.topic.name, hosted.topic.id) else { return };
        let runtime = self.runtime.clone();
        let log = log.clone();
        _ = blocking(move || before_deleting(&runtime, &hosted, &log, before)).await;
    }

    /// Sums up the sealed segments of a partition, if its log has rolled since the last call.
    pub(super) async fn sum_up_sealed(&self, hosted: &Arc<Hosted>, partition: PartitionId) {
        let Some(log) = self.rolled_log(hosted, partition) else { return };
        let runtime = self.runtime.clone();
        let hosted = Arc::clone(hosted);
        let work = move || {
            if let Some(sealed) = log.segments().iter().rfind(|segment| segment.sealed) {
                before_deleting(&runtime, &hosted, &log, sealed.end);
            }
        };
        _ = blocking(work).await;
    }

    fn rolled_log(&self, hosted: &Hosted, partition: PartitionId) -> Option<Log> {
        let spec = hosted.spec().ok()?;
        // The holder of the lock is loading the producers or summing them up.
        let mut sequences = hosted.partition(partition)?.sequences.try_lock()?;
        sequences.release();
        if sequences.is_unused() {
            return None;
        }
        let stats = self.store.open_stats(spec, partition).filter(|stats| stats.segments > 1)?;
        let shape: Shape = (stats.segments, stats.oldest);
        let has_rolled = std::mem::replace(&mut sequences.summed_up_at, shape) != shape;
        has_rolled.then(|| open_log(&sequences, &self.store, spec, partition))?
    }
}

/// Keeps the summaries near the ends of their logs, until the shard is dropped.
pub(in crate::shard) fn sum_up_periodically(shard: &Arc<Shard>) {
    periodically(shard, PAUSE, PAUSE, |shard| async move {
        for hosted in shard.catalog.entries() {
            for partition in hosted.partitions_here() {
                shard.sum_up_sealed(&hosted, partition).await;
            }
        }
    });
}
