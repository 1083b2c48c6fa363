//! Answers queries for consumer positions: read-only, or corrected to the log's bounds.

use super::{ConsumerPosition, Fitted, Recovered, RecoveredPosition, fit, recover, skip_to, topic::Change};
use crate::{
    Result,
    format::Offset,
    identity::PartitionId,
    store::{
        Inner, Store, TopicSpec,
        layout::PartitionPaths,
        open_log::{Frontier, OpenLog},
    },
};

impl Store {
    /// Like [`consumer_position`](Self::consumer_position), and also reports whether the position was out of bounds and
    /// had to be corrected. Each correction is reported once.
    ///
    /// # Errors
    /// As [`consumer_position`](Self::consumer_position).
    pub fn recover_position(&self, spec: &TopicSpec, partition: PartitionId) -> Result<RecoveredPosition> {
        let store = &*self.inner;
        let topic = store.topic_of(spec, partition)?;
        let start = topic.directory.remembered(spec.incarnation, partition).start;
        let from_start = |mut position| {
            skip_to(&mut position, start);
            RecoveredPosition { position, ..RecoveredPosition::default() }
        };
        if let Some(position) = topic.consumers.recorded(spec.incarnation, partition) {
            return Ok(from_start(position));
        }
        let recovered = {
            let guarded = topic.directory.lock_partition(partition);
            // Another thread may have recorded it while this one waited for the guard.
            if let Some(position) = topic.consumers.recorded(spec.incarnation, partition) {
                return Ok(from_start(position));
            }
            match guarded.existing(store, spec.incarnation)? {
                Some(paths) => store.read_position(&paths)?,
                None => return Ok(from_start(ConsumerPosition::default())),
            }
        };
        let Some(open) = topic.find(spec.incarnation, partition) else {
            return Ok(from_start(recovered.position));
        };
        let found = recovered.position.frontier;
        let mut position = recovered.position;
        skip_to(&mut position, start);
        let fitted = store.fit(spec, &open, found, &mut position);
        open.set_frontier(position.frontier);
        Ok(RecoveredPosition { position, lost: fitted.lost, clamped: fitted.beyond })
    }
}

impl Inner {
    pub(in crate::store) fn stated_frontier(
        &self,
        spec: &TopicSpec,
        partition: PartitionId,
    ) -> Result<Option<Offset>> {
        let topic = self.topic_of(spec, partition)?;
        if let Some(position) = topic.consumers.recorded(spec.incarnation, partition) {
            return Ok(position.frontier);
        }
        let guarded = topic.directory.lock_partition(partition);
        let Some(paths) = guarded.existing(self, spec.incarnation)? else { return Ok(None) };
        Ok(recover(&**self.runtime.disk(), &paths)?.position.frontier)
    }

    /// Reads the consumers' position from the partition's files. Called with the guard held.
    pub(in crate::store) fn read_position(&self, paths: &PartitionPaths) -> Result<Recovered> {
        let recovered = recover(&**self.runtime.disk(), paths)?;
        if recovered.passed_over {
            self.count_error("state_file");
        }
        Ok(recovered)
    }

    /// Moves the position into the log's bounds. Records the correction, so that it is reported once. `found` is the
    /// frontier in the files.
    fn fit(
        &self,
        spec: &TopicSpec,
        open: &OpenLog,
        found: Option<Offset>,
        position: &mut ConsumerPosition,
    ) -> Fitted {
        let (start, end) = (open.log.oldest_offset(), open.end_of_positions());
        let mut fitted = fit(position, start, end);
        fitted.beyond |= found >= Some(end);
        if fitted.beyond {
            tracing::warn!(topic = %spec.name, partition = %open.partition, ?found, %end,
                "what is said to be settled lies beyond the log's end; moved back");
            self.count_error("consumer_position_clamped");
        }
        if fitted.lost > 0 {
            tracing::warn!(topic = %spec.name, partition = %open.partition, ?found, %start, lost = fitted.lost,
                "retention or a trim has passed the frontier; what was not settled is lost");
            self.counts.lock().lost_to_retention += fitted.lost;
        }
        if fitted != Fitted::default() {
            self.record_position(spec, open.partition, position.clone());
        }
        fitted
    }

    pub(in crate::store) fn record_position(
        &self,
        spec: &TopicSpec,
        partition: PartitionId,
        position: ConsumerPosition,
    ) {
        self.record(spec, partition, Change::Position(position));
    }

    pub(in crate::store) fn record(&self, spec: &TopicSpec, partition: PartitionId, change: Change) {
        let topic = match self.topic_of(spec, partition) {
            Ok(topic) => topic,
            Err(error) => {
                tracing::debug!(topic = %spec.name, %partition, %error, "a consumer's position came to nothing");
                return;
            }
        };
        if let Change::Position(position) = &change {
            if !topic.directory.is_retired(spec.incarnation) {
                *topic.consumed.lock() = Some(true);
            }
            if let Some(open) = topic.find(spec.incarnation, partition) {
                open.set_frontier(position.frontier);
            } else if let Some(cold) = topic.cold.lock().get_mut(&partition) {
                cold.frontier = Frontier::Known(position.frontier);
            }
        }
        if self.committer.record(&topic.consumers, spec.incarnation, partition, change) {
            self.background.position_moved();
        }
    }
}
