//! The segments of a log as readers and sweeps see them.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use super::listing::SegmentFile;
use crate::{format::Offset, segment::Segment, units::duration};

/// The segments, oldest first; the last one is active if the log has an active one.
#[derive(Debug, Default)]
pub(super) struct View {
    pub(super) segments: VecDeque<Entry>,
    pub(super) has_active: bool,
    /// The first offset kept if there is no segment.
    pub(super) oldest_if_empty: Offset,
    /// The offset below which the log was trimmed. It can lie inside a segment.
    pub(super) start: Offset,
}

/// A segment, and when it was written.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) segment: Arc<Segment>,
    pub(super) times: Times,
    /// Monotonic time at which a sweep first found these times ahead of the wall clock.
    pub(super) ahead_since: Option<Duration>,
}

impl Entry {
    /// Returns the last write time for a sweep, corrected if it is in the future. A future time is replaced by the time
    /// at which it was first noticed, and ages from there. So a date in the far future does not block deletion for
    /// years. If the clock was wrong instead, the original date applies again once the clock is corrected.
    pub(super) fn believable(&mut self, last_ms: i64, now_ms: i64, monotonic: Duration) -> i64 {
        if last_ms <= now_ms {
            self.ahead_since = None;
            return last_ms;
        }
        let since = *self.ahead_since.get_or_insert(monotonic);
        let age = duration::millis(monotonic.saturating_sub(since));
        now_ms.saturating_sub(age)
    }
}

/// Times of a segment's first and last write, Unix milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Times {
    /// Known from the writes themselves or from the records.
    Known { first: i64, last: i64 },
    /// Recovered from disk: the file's time, until a sweep reads the records.
    File(i64),
    /// The active segment: its writer knows the times.
    Active,
}

impl View {
    /// Creates the view of recovered sealed segments. Each ends where the next begins, the last one at `end`.
    pub(super) fn recovered(sealed: &[SegmentFile], end: Offset) -> Self {
        let limits = sealed.iter().skip(1).map(|next| next.base).chain([end]);
        let entries = sealed.iter().zip(limits).map(|(file, limit)| Entry {
            segment: Arc::new(Segment::sealed(file.base, file.path.clone(), file.len, limit)),
            times: Times::File(file.modified_ms),
            ahead_since: None,
        });
        Self { segments: entries.collect(), oldest_if_empty: end, ..Self::default() }
    }

    /// Seals the active segment, if there is one, and adds its successor.
    pub(super) fn push_active(&mut self, segment: Arc<Segment>, times: Option<(Option<i64>, i64)>) {
        if self.has_active
            && let Some(before) = self.segments.back_mut()
        {
            before.segment.seal(segment.base());
            let (first, last) = times.unwrap_or_default();
            before.times = Times::Known { first: first.unwrap_or(last), last };
        }
        self.segments.push_back(Entry { segment, times: Times::Active, ahead_since: None });
        self.has_active = true;
    }

    /// The active segment, if there is one.
    pub(super) fn active(&self) -> Option<&Arc<Segment>> {
        self.segments.back().filter(|_| self.has_active).map(|entry| &entry.segment)
    }

    /// Records when the times of these segments were first found to be ahead of the clock.
    pub(super) fn note_ahead(&mut self, entries: &[Entry]) {
        for entry in &mut self.segments {
            let base = entry.segment.base();
            let same = entries.binary_search_by_key(&base, |other| other.segment.base()).ok();
            entry.ahead_since = same.and_then(|index| entries.get(index)).and_then(|same| same.ahead_since);
        }
    }

    /// The oldest offset kept.
    pub(super) fn oldest(&self) -> Offset {
        self.segments.front().map_or(self.oldest_if_empty, |entry| entry.segment.base()).max(self.start)
    }

    /// Takes the newest segments from a new survey. The sealed ones stay as they are: the directory may also have those
    /// that wait to be unlinked.
    pub(super) fn renew_end(&mut self, found: Self) {
        let from = self.active().into_iter().chain(found.active()).map(|active| active.base()).min();
        let is_new = |entry: &Entry| from.is_some_and(|from| entry.segment.base() >= from);
        self.segments.retain(|entry| !is_new(entry));
        self.segments.extend(found.segments.into_iter().filter(is_new));
        self.has_active = found.has_active;
    }

    /// Takes out the sealed segments that end at or below `end`.
    pub(super) fn take_below(&mut self, end: Offset) -> Vec<Entry> {
        let count = self.sealed().take_while(|entry| entry.segment.end() <= end).count();
        self.segments.drain(..count).collect()
    }

    pub(super) fn sealed(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.segments.iter().take(self.segments.len().saturating_sub(self.has_active.into()))
    }

    /// Returns the index of `segment`, unless it was deleted or replaced.
    pub(super) fn position(&self, segment: &Arc<Segment>) -> Option<usize> {
        let index = self.segments.partition_point(|entry| entry.segment.base() < segment.base());
        self.segments.get(index).filter(|entry| Arc::ptr_eq(&entry.segment, segment)).map(|_| index)
    }

    /// Returns the segment that contains `offset`, and true if it is the active one.
    pub(super) fn find(&self, offset: Offset) -> Option<(Arc<Segment>, bool)> {
        let index = self.segments.partition_point(|entry| entry.segment.base() <= offset).checked_sub(1)?;
        let is_active = self.has_active && index + 1 == self.segments.len();
        self.segments.get(index).map(|entry| (Arc::clone(&entry.segment), is_active))
    }
}
