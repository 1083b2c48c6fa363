//! An open log, and what the store remembers about it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;

use super::{TopicSpec, backoff::Backoff};
use crate::{
    format::Offset,
    identity::{Incarnation, PartitionId},
    log::Log,
    plugin::RetentionPolicy,
};

/// The consumers' frontier of a partition, if it is known without reading files.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum Frontier {
    /// The files must be read.
    #[default]
    Unknown,
    /// The highest offset at and below which everything is settled; `None` if nothing is.
    Known(Option<Offset>),
}

impl Frontier {
    pub(super) fn known(self) -> Option<Offset> {
        match self {
            Self::Known(frontier) => frontier,
            Self::Unknown => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct OpenLog {
    pub(super) log: Log,
    pub(super) incarnation: Incarnation,
    pub(super) partition: PartitionId,
    pub(super) retention: Mutex<Arc<dyn RetentionPolicy>>,
    /// The consumers' frontier, as far as this process knows it.
    frontier: Mutex<Option<Offset>>,
    /// Where the log ended when it was opened. Kept until the consumers' position is known: the position in the files
    /// cannot lie beyond this, whatever was committed since.
    end_at_open: Mutex<Option<Offset>>,
    pub(super) reopening: Mutex<Backoff>,
    /// True while a reaper works on this log, or hangs on it.
    pub(super) reaping: AtomicBool,
    used_ms: AtomicU64,
    seen_next: AtomicU64,
    /// Where the log ended when its codec last saw a sample of it.
    pub(super) sampled: AtomicU64,
    /// Where the log ended when it got its codec. Earlier frames can have another one.
    pub(super) codec_since: AtomicU64,
}

impl OpenLog {
    pub(super) fn new(
        log: Log,
        incarnation: Incarnation,
        partition: PartitionId,
        retention: Arc<dyn RetentionPolicy>,
        now: Duration,
    ) -> Self {
        let seen_next = AtomicU64::new(log.next_offset().get());
        let end_at_open = Mutex::new(Some(log.high_watermark()));
        Self {
            codec_since: AtomicU64::new(log.next_offset().get()),
            log,
            incarnation,
            partition,
            retention: Mutex::new(retention),
            frontier: Mutex::default(),
            end_at_open,
            reopening: Mutex::default(),
            reaping: AtomicBool::new(false),
            used_ms: AtomicU64::new(millis(now)),
            seen_next,
            sampled: AtomicU64::new(0),
        }
    }

    /// Returns the upper limit for a consumer position read from the files.
    pub(super) fn end_of_positions(&self) -> Offset {
        self.end_at_open.lock().unwrap_or_else(|| self.log.high_watermark())
    }

    /// Returns the consumers' frontier, or `None` if nothing is settled or it is not known.
    pub(super) fn frontier(&self) -> Option<Offset> {
        *self.frontier.lock()
    }

    /// Returns the frontier, or `Unknown`.
    pub(super) fn known_frontier(&self) -> Frontier {
        match (self.frontier(), *self.end_at_open.lock()) {
            (None, Some(_)) => Frontier::Unknown,
            (frontier, _) => Frontier::Known(frontier),
        }
    }

    /// Keeps the frontier that was known while the log was closed, unless it lies beyond the log's end.
    pub(super) fn inherit_frontier(&mut self, frontier: Frontier) {
        *self.frontier.get_mut() = frontier.known().filter(|&known| known < self.log.high_watermark());
    }

    /// Stores the consumers' frontier.
    pub(super) fn set_frontier(&self, frontier: Option<Offset>) {
        *self.frontier.lock() = frontier;
        *self.end_at_open.lock() = None;
    }

    /// Notes that the log was used.
    pub(super) fn touch(&self, now: Duration) {
        self.used_ms.store(millis(now), Ordering::Relaxed);
    }

    /// Returns true if the log belongs to `incarnation`, and is not closed.
    pub(super) fn serves(&self, incarnation: Incarnation) -> bool {
        self.incarnation == incarnation && !self.log.is_closed()
    }

    /// Returns how long the log has been neither requested nor written to.
    pub(super) fn idle_for(&self, now: Duration) -> Duration {
        let next = self.log.next_offset().get();
        if self.seen_next.swap(next, Ordering::Relaxed) != next {
            self.touch(now);
        }
        Duration::from_millis(millis(now).saturating_sub(self.used_ms.load(Ordering::Relaxed)))
    }

    /// Gives the log the policies, the codec and the segment size of `spec`. Never blocks on file I/O.
    pub(super) fn apply(&self, spec: &TopicSpec) {
        self.log.set_segment_bytes(spec.segment_bytes);
        let before = std::mem::replace(&mut *self.retention.lock(), spec.retention.clone());
        if !Arc::ptr_eq(&before, &spec.retention) {
            self.log.set_retention(spec.retention.clone());
        }
        // No log of a store may truncate, so none refuses.
        _ = self.log.set_compaction(spec.compaction.clone());
        if !Arc::ptr_eq(&self.log.codec(), &spec.codec) {
            // No sample may reach back while the codec changes.
            self.codec_since.store(u64::MAX, Ordering::SeqCst);
            if let Err(error) = self.log.set_codec(spec.codec.clone(), spec.readable.clone()) {
                tracing::error!(log = %self.log.identity(), %error, "could not change the codec of an open log");
            }
            self.codec_since.store(self.log.next_offset().get(), Ordering::SeqCst);
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
