//! Cached state of a partition whose log is closed. It lets retention check for expired records without opening the
//! log.

use std::time::Duration;

use super::open_log::Frontier;
use crate::plugin::SegmentInfo;

/// Cached facts about a partition whose log is closed.
#[derive(Debug, Clone, Default)]
pub(super) struct ColdPartition {
    /// Its segments, as the log had them when it was closed, or as the files show them.
    pub(super) segments: Option<Vec<SegmentInfo>>,
    /// How far its consumers have settled the records.
    pub(super) frontier: Frontier,
    /// Retention skips the partition until this time on the runtime's clock. Set when a retention pass over it panics.
    pub(super) skip_until: Option<Duration>,
}

impl ColdPartition {
    pub(super) fn closed(segments: Vec<SegmentInfo>, frontier: Frontier) -> Self {
        Self { segments: Some(segments), frontier, skip_until: None }
    }
}
