//! The policy that keeps a partition, or a whole topic, near a size.

use std::{num::NonZeroU64, time::Duration};

use narad_core::plugin::{RetentionDecision, RetentionPolicy, RetentionView};

/// Expires the oldest segments of a partition while it holds more than its bound.
///
/// The bound applies to each partition or to the whole topic. A topic's bound is split equally, and a partition cannot
/// use the share of another one. If both bounds are set, the smaller one applies.
///
/// What counts is the size of the segment files. The newest segment never expires, whatever its size. So a partition
/// can hold more than its bound: one segment, and what is written before the next sweep, which
/// runs once a minute.
///
/// With [`at_least`](Self::at_least) the bound is a lower one: a segment expires only if the newer ones reach it.
///
/// The policy does not wait for consumers: unsettled records expire too. To wait for them, combine it with `consumed`
/// in the policy `all` of `narad-retention`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    pub(crate) max: Option<NonZeroU64>,
    pub(crate) topic_max: Option<NonZeroU64>,
    /// Never set together with another bound.
    pub(crate) min: Option<NonZeroU64>,
}

impl Size {
    /// Keeps at most `max_bytes` in each partition.
    pub const fn new(max_bytes: NonZeroU64) -> Self {
        Self { max: Some(max_bytes), topic_max: None, min: None }
    }

    /// Keeps at most `max_bytes` in the topic.
    pub const fn of_topic(max_bytes: NonZeroU64) -> Self {
        Self { max: None, topic_max: Some(max_bytes), min: None }
    }

    /// Keeps at least `min_bytes` in each partition.
    pub const fn at_least(min_bytes: NonZeroU64) -> Self {
        Self { max: None, topic_max: None, min: Some(min_bytes) }
    }

    /// Returns the bound of one of the topic's partitions, in bytes.
    fn bound(&self, partitions: u32) -> u64 {
        let share = self.topic_max.map(|max| max.get() / u64::from(partitions.max(1)));
        self.max.or(self.min).map(NonZeroU64::get).into_iter().chain(share).min().unwrap_or(u64::MAX)
    }
}

impl RetentionPolicy for Size {
    fn name(&self) -> &str {
        "size"
    }

    /// Segments roll by size alone: age makes no partition too large.
    fn roll_age(&self) -> Option<Duration> {
        None
    }

    /// An eighth of the bound, so that a sweep keeps most of what may stay. Below 1 MiB, rolls would slow writers down.
    fn roll_bytes(&self, partitions: u32) -> Option<u64> {
        Some((self.bound(partitions) / 8).max(1 << 20))
    }

    fn decide(&self, view: &RetentionView<'_>) -> RetentionDecision {
        let bound = self.bound(view.partitions);
        let mut held = 0_u64;
        let staying = view.segments.iter().rev().take_while(|segment| {
            let newer = held;
            held = held.saturating_add(segment.bytes);
            if self.min.is_some() { newer < bound } else { held <= bound }
        });
        let kept = staying.count().max(1);
        match view.segments.len().saturating_sub(kept) {
            0 => RetentionDecision::KEEP,
            expired => RetentionDecision::expire(expired, "size"),
        }
    }
}
