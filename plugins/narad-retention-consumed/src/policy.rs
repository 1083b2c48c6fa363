//! The policy that keeps unsettled records.

use std::time::Duration;

use narad_core::plugin::{RetentionDecision, RetentionPolicy, RetentionView, SegmentInfo};

/// The shortest roll age. Each segment is a file, so they should not roll more often.
const SHORTEST_ROLL: Duration = Duration::from_secs(60);

/// Expires the oldest segments if all of their records are settled and their last write is old enough.
///
/// A record is settled when the topic's consumers have acknowledged it and every child topic has its copy:
/// [`RetentionView::frontier`]. While the frontier is not known, the policy keeps everything. That is so until a
/// consumer asks for the topic after the broker's start, and while a child topic is being attached.
///
/// In a broker, that includes each group that has not expired, also one that reads by offset. A default group that was
/// never used is not waited for if the topic has such groups or children. A topic without any of these keeps everything. Add a bound by age or size with the policy `any` of
/// `narad-retention`.
///
/// After a crash: consumer positions become durable up to a second after they move, and a segment can be deleted
/// before that. After a power loss in that second, the old position is back but not the segment. No unsettled record
/// is lost, but the broker reports the settled ones as lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Consumed {
    keep: Duration,
}

impl Consumed {
    /// Keeps settled segments for `keep` after their last write, so that consumers can replay them.
    pub const fn new(keep: Duration) -> Self {
        Self { keep }
    }

    fn is_kept_long_enough(&self, segment: &SegmentInfo, now_ms: i64) -> bool {
        let age_ms = now_ms.saturating_sub(segment.last_write_ms);
        Duration::from_millis(u64::try_from(age_ms).unwrap_or(0)) >= self.keep
    }
}

impl RetentionPolicy for Consumed {
    fn name(&self) -> &str {
        "consumed"
    }

    /// If `keep` is set, segments must roll by age, or a busy segment would keep its oldest records forever. Without
    /// `keep`, a sweep also expires the active segment once all of it is settled.
    fn roll_age(&self) -> Option<Duration> {
        (!self.keep.is_zero()).then(|| self.keep.max(SHORTEST_ROLL))
    }

    fn decide(&self, view: &RetentionView<'_>) -> RetentionDecision {
        let Some(frontier) = view.frontier else { return RetentionDecision::KEEP };
        let unsettled = frontier.saturating_add(1);
        let expired = view
            .segments
            .iter()
            .take_while(|segment| segment.end <= unsettled && self.is_kept_long_enough(segment, view.now_ms));
        match expired.count() {
            0 => RetentionDecision::KEEP,
            expired => RetentionDecision::expire(expired, "consumed"),
        }
    }
}
