//! The messages that wait for one partition, in the order of the produce log.
//!
//! While there is room, a lane copies its messages into the batches that it will commit. Beyond that it spills: only
//! offsets wait, and the messages are read from the produce log again. So a failing partition does not fill the memory
//! that others need.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use narad_core::format::{Batch, Offset, RecordParts};
use opentelemetry::trace::SpanContext;
use tokio::{
    sync::{Notify, RwLock},
    time::Instant,
};

use crate::{ProduceLogOptions, pace::Held};

/// Most traces that one commit links to.
const LINKS: usize = 64;

/// Where a message is in the produce log.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place {
    pub(super) offset: Offset,
    /// True if the producer chose the partition.
    pub(super) pinned: bool,
}

/// The messages of one commit.
#[derive(Debug, Default)]
pub(super) struct Load {
    /// Ascending.
    pub(super) places: Vec<Place>,
    /// The content of the first places. Empty if they were spilled.
    pub(super) batch: Batch,
    pub(super) payload_bytes: usize,
    /// The traces of the requests that brought the messages.
    pub(super) traces: Vec<SpanContext>,
}

impl Load {
    pub(super) fn spilled(places: Vec<Place>) -> Self {
        Self { places, ..Self::default() }
    }

    /// Adds the content of the next place.
    pub(super) fn fill(&mut self, message: RecordParts<'_>) {
        self.batch.push_parts(message);
        self.payload_bytes += message.payload.map_or(0, <[u8]>::len);
    }

    fn has_room(&self, bytes: usize, options: &ProduceLogOptions) -> bool {
        self.batch.len() < options.batch_records && self.batch.size() + bytes <= options.batch_bytes
    }
}

/// One partition's lane. All of `loads` come before all that is spilled.
#[derive(Debug, Default)]
pub(super) struct Lane {
    loads: VecDeque<Load>,
    held: Held,
    /// Spilled messages wait in two lines, so that those that may go to another partition are found without a search.
    free: VecDeque<Offset>,
    pinned: VecDeque<Offset>,
    /// The messages that the driver has taken out, ascending.
    taken: Vec<Offset>,
    taken_at: Option<Instant>,
    /// The messages below this offset are parked. None of them is in `loads`.
    pub(super) parked_to: Offset,
    /// The oldest message at the last call of [`has_stalled`](Self::has_stalled).
    seen: Option<Offset>,
    pub(super) has_driver: bool,
    /// Ends a wait of the driver.
    pub(super) wake: Arc<Notify>,
    /// Ends the leisure of the driver, but not the wait of the sync policy.
    pub(super) hurried: Arc<Notify>,
    /// No message of this lane below this offset gets leisure.
    pub(super) hurried_to: Offset,
    /// Tells that messages may have left the lane.
    pub(super) progress: Arc<Notify>,
    /// Held by every commit to the partition: by a driver alone, or by producers together.
    pub(super) turn: Arc<RwLock<()>>,
}

impl Lane {
    /// Appends a message. Without `content`, or behind a spilled message, it is spilled.
    pub(super) fn push(
        &mut self,
        place: Place,
        content: Option<RecordParts<'_>>,
        trace: Option<&SpanContext>,
        options: &ProduceLogOptions,
    ) {
        let Some(content) = content.filter(|_| !self.has_spilled()) else {
            return self.line(place.pinned).push_back(place.offset);
        };
        let load = match self.loads.back_mut().filter(|load| load.has_room(content.size(), options)) {
            Some(load) => load,
            None => self.loads.push_back_mut(Load::default()),
        };
        let before = load.batch.size();
        load.places.push(place);
        load.fill(content);
        if trace.is_some() && load.traces.last() != trace && load.traces.len() < LINKS {
            load.traces.extend(trace.cloned());
        }
        self.held.records += 1;
        self.held.bytes += load.batch.size() - before;
    }

    /// Returns what waits in memory.
    pub(super) fn held(&self) -> Held {
        self.held
    }

    /// Returns how many messages are not in a partition yet.
    pub(super) fn count(&self) -> usize {
        self.held.records + self.taken.len() + self.free.len() + self.pinned.len()
    }

    /// Returns the first message that is not in a partition yet.
    pub(super) fn oldest(&self) -> Option<Offset> {
        let loaded = self.loads.front().and_then(|load| load.places.first()).map(|place| &place.offset);
        [self.taken.first(), loaded, self.free.front(), self.pinned.front()]
            .into_iter()
            .flatten()
            .min()
            .copied()
    }

    /// Returns the first message that only the produce log has.
    pub(super) fn oldest_unparked(&self) -> Option<Offset> {
        let oldest = self.oldest()?;
        if oldest >= self.parked_to {
            return Some(oldest);
        }
        let loaded = self.loads.front().and_then(|load| load.places.first()).map(|place| &place.offset);
        self.lines()
            .into_iter()
            .filter_map(|line| self.behind_parked(line).first())
            .chain(loaded)
            .min()
            .copied()
    }

    /// Spills the lane, and returns up to `most` of the first messages that are not parked.
    pub(super) fn unparked(&mut self, most: usize) -> Vec<Offset> {
        self.spill();
        let firsts = self.lines().into_iter().flat_map(|line| self.behind_parked(line).iter().take(most));
        let mut offsets: Vec<Offset> = firsts.copied().collect();
        offsets.sort_unstable();
        offsets.truncate(most);
        offsets
    }

    /// Returns true if a message that was spilled still waits.
    pub(super) fn has(&self, offset: Offset) -> bool {
        self.lines().iter().any(|line| line.binary_search(&offset).is_ok())
    }

    pub(super) fn has_parked(&self) -> bool {
        self.has_below(self.parked_to)
    }

    /// Returns true if the oldest message is the same as at the last call.
    pub(super) fn has_stalled(&mut self) -> bool {
        let oldest = self.oldest();
        std::mem::replace(&mut self.seen, oldest) == oldest && oldest.is_some()
    }

    /// Returns true if a message below `end` is not in a partition yet.
    pub(super) fn has_below(&self, end: Offset) -> bool {
        self.oldest().is_some_and(|oldest| oldest < end)
    }

    /// Returns true if no message waits and no commit runs.
    pub(super) fn is_unused(&self) -> bool {
        !self.has_driver && self.oldest().is_none() && Arc::strong_count(&self.turn) == 1
    }

    /// Returns how long the driver's commit has run, if there is one.
    pub(super) fn committing_for(&self) -> Option<Duration> {
        self.taken_at.map(|since| since.elapsed())
    }

    /// Returns true if more messages would not make the next commit larger.
    pub(super) fn has_full_load(&self, options: &ProduceLogOptions) -> bool {
        self.has_spilled() || self.loads.len() > 1 || self.loads.iter().any(|load| !load.has_room(1, options))
    }

    /// Returns true if a spilled message may go to another partition.
    pub(super) fn has_free(&self) -> bool {
        !self.free.is_empty()
    }

    /// Takes out the messages of the next commit. A commit to another partition gets only those that may go there.
    /// Call [`put_back`](Self::put_back) when the commit has ended.
    pub(super) fn take(&mut self, elsewhere: bool, options: &ProduceLogOptions) -> Load {
        let load = if elsewhere { None } else { self.loads.pop_front() }.unwrap_or_else(|| {
            let places = std::iter::from_fn(|| self.pop_spilled(elsewhere));
            Load::spilled(places.take(options.batch_records.max(1)).collect())
        });
        self.held.records -= load.batch.len();
        self.held.bytes -= load.batch.size();
        self.taken = load.places.iter().map(|place| place.offset).collect();
        self.taken_at = self.taken.first().map(|_| Instant::now());
        load
    }

    /// Ends a commit that has left over the messages `rest`. They go first again. Returns the others.
    pub(super) fn put_back(&mut self, rest: Vec<Place>) -> Vec<Offset> {
        let mut done = std::mem::take(&mut self.taken);
        self.taken_at = None;
        self.progress.notify_waiters();
        if !rest.is_empty() {
            done.retain(|offset| rest.binary_search_by_key(offset, |place| place.offset).is_err());
            self.loads.push_front(Load::spilled(rest));
            self.spill();
        }
        done
    }

    /// Frees the memory of all messages, and keeps their offsets.
    pub(super) fn spill(&mut self) {
        for place in std::mem::take(&mut self.loads).into_iter().flat_map(|load| load.places).rev() {
            self.line(place.pinned).push_front(place.offset);
        }
        self.held = Held::default();
    }

    /// Removes the messages that `is_done`, and returns them.
    pub(super) fn remove(&mut self, is_done: impl Fn(Offset) -> bool) -> Vec<Offset> {
        self.spill();
        let done = self.free.iter().chain(&self.pinned).copied().filter(|&offset| is_done(offset)).collect();
        self.free.retain(|&offset| !is_done(offset));
        self.pinned.retain(|&offset| !is_done(offset));
        self.progress.notify_waiters();
        done
    }

    /// Returns the messages that are not in `loads`, as ascending parts.
    fn lines(&self) -> [&[Offset]; 5] {
        let (free, pinned) = (self.free.as_slices(), self.pinned.as_slices());
        [&self.taken, free.0, free.1, pinned.0, pinned.1]
    }

    fn behind_parked<'a>(&self, line: &'a [Offset]) -> &'a [Offset] {
        line.get(line.partition_point(|&offset| offset < self.parked_to)..).unwrap_or_default()
    }

    fn has_spilled(&self) -> bool {
        !self.free.is_empty() || !self.pinned.is_empty()
    }

    fn line(&mut self, pinned: bool) -> &mut VecDeque<Offset> {
        if pinned { &mut self.pinned } else { &mut self.free }
    }

    fn pop_spilled(&mut self, only_free: bool) -> Option<Place> {
        let is_first = |pinned| self.free.front().is_none_or(|free| pinned < free);
        let pinned = !only_free && self.pinned.front().is_some_and(is_first);
        Some(Place { offset: self.line(pinned).pop_front()?, pinned })
    }
}

#[cfg(test)]
mod tests {
    use narad_core::format::Record;

    use super::*;

    fn of(batch_records: usize) -> (Lane, ProduceLogOptions) {
        (Lane::default(), ProduceLogOptions { batch_records, ..Default::default() })
    }

    fn push(lane: &mut Lane, offset: u32, pinned: bool, keep: bool, options: &ProduceLogOptions) {
        let record = Record::new(offset.into(), 0, "", "x");
        lane.push(Place { offset: record.offset, pinned }, keep.then(|| record.parts()), None, options);
    }

    fn offsets(load: &Load) -> Vec<u64> {
        load.places.iter().map(|place| place.offset.get()).collect()
    }

    /// Commits all that waits, which must be spilled.
    fn drain(lane: &mut Lane, options: &ProduceLogOptions) -> Vec<u64> {
        let mut seen = Vec::new();
        while lane.oldest().is_some() {
            let load = lane.take(false, options);
            assert!(load.batch.is_empty());
            seen.extend(offsets(&load));
            lane.put_back(Vec::new());
        }
        seen
    }

    #[test]
    fn a_failed_batch_comes_again_first_and_whole_and_content_is_let_go() {
        let (mut lane, options) = of(2);
        (0..5).for_each(|n| push(&mut lane, n, false, true, &options));
        let load = lane.take(false, &options);
        assert_eq!((offsets(&load), load.batch.len()), (vec![0, 1], 2));
        assert_eq!(lane.oldest(), Some(Offset::ZERO), "a running commit holds the checkpoint back");
        push(&mut lane, 5, false, true, &options);
        lane.put_back(load.places);
        assert_eq!(lane.held(), Held::default());
        push(&mut lane, 6, false, true, &options);
        assert_eq!(drain(&mut lane, &options), [0, 1, 2, 3, 4, 5, 6]);
        assert!(lane.is_unused());
    }

    #[test]
    fn a_batch_is_bounded_by_bytes_and_always_holds_a_record() {
        let (mut lane, options) =
            (Lane::default(), ProduceLogOptions { batch_bytes: 10, ..Default::default() });
        (0..2).for_each(|n| push(&mut lane, n, false, true, &options));
        assert_eq!(offsets(&lane.take(false, &options)), [0]);
        assert_eq!(lane.held().records, 1);
    }

    #[test]
    fn what_is_pinned_stays_in_its_place_while_the_rest_goes_elsewhere() {
        let (mut lane, options) = of(2);
        (0..6).for_each(|n| push(&mut lane, n, n % 3 == 0, false, &options));
        let first = lane.take(false, &options);
        assert_eq!(offsets(&first), [0, 1], "its own partition gets them in order");
        lane.put_back(first.places);
        let mut elsewhere = lane.take(true, &options);
        assert_eq!(offsets(&elsewhere), [1, 2]);
        assert_eq!(lane.oldest(), Some(Offset::ZERO));
        lane.put_back(elsewhere.places.split_off(1));
        assert!(lane.has_free());
        push(&mut lane, 6, true, true, &options);
        push(&mut lane, 7, false, true, &options);
        assert_eq!(drain(&mut lane, &options), [0, 2, 3, 4, 5, 6, 7]);
    }

    #[test]
    fn once_content_is_missing_what_follows_waits_as_offsets_too() {
        let (mut lane, options) = of(9);
        push(&mut lane, 0, false, true, &options);
        assert!(!lane.has_full_load(&options));
        push(&mut lane, 1, false, false, &options);
        push(&mut lane, 2, false, true, &options);
        assert_eq!(lane.held().records, 1);
        assert!(lane.has_full_load(&options));
        assert_eq!(lane.remove(|_| true).len(), 3);
        assert!(lane.is_unused());
    }

    #[test]
    fn a_message_that_leaves_without_a_commit_is_progress() {
        let (mut lane, options) = of(2);
        push(&mut lane, 0, false, true, &options);
        let progress = Arc::clone(&lane.progress).notified_owned();
        assert_eq!(lane.remove(|_| true).len(), 1);
        assert!(std::pin::pin!(progress).enable());
    }
}
