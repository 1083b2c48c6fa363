//! Saves a partition's queue state and restores it after a restart.

use std::{collections::BTreeMap, sync::Arc};

use narad_core::{format::Offset, internal::ConsumerPosition};
use serde::{Deserialize, Serialize};

use super::{
    PartitionQueue, Recovery,
    aside::{EXPIRED, REJECTED, RETURNED},
    bits::{Bits, Part},
    handed_over::SavedLease,
    unsettled::{Message, Wait},
};
use crate::leases::due::{Due, Now};

/// The stored state of a queue. Numbers are offsets unless noted otherwise.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::leases) struct SavedQueue {
    /// Everything below this is settled, except the messages in `aside`.
    pub(in crate::leases) base: u64,
    /// Runs of offsets from `base` on that are settled or in `aside`: the first offset, and the one after the last.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) settled: Vec<(u64, u64)>,
    /// Unsettled messages that do not hold back those behind them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) aside: Vec<Part>,
    /// How often messages were delivered.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) deliveries: Vec<(u64, u32)>,
    /// The time that messages wait for, in Unix milliseconds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) until: Vec<(u64, i64)>,
    /// The hashes of keys, on an ordered topic.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) keys: Vec<(u64, u64)>,
    /// Messages for the dead-letter topic, with the reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) dead: Vec<(u64, Arc<str>)>,
    /// The leases that go on after a hand-over.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) leases: Vec<SavedLease>,
    /// If present, this is a [change](super::changes) of an earlier state: the lists are only about these runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) changed: Option<Vec<(u64, u64)>>,
}

impl SavedQueue {
    /// The state of a queue that begins at `base`.
    pub(in crate::leases) fn from_start(base: Offset) -> Self {
        Self { base: base.get(), ..Self::default() }
    }

    /// Forgets all offsets from `end` on. Returns true if it had any.
    pub(in crate::leases) fn cut(&mut self, end: Offset) -> bool {
        let (end, before) = (end.get(), self.clone());
        self.base = self.base.min(end);
        self.settled.retain(|run| run.0 < end);
        self.settled.iter_mut().for_each(|run| run.1 = run.1.min(end));
        let cut = |part: &Part| match part.runs(end) {
            runs if runs == part.runs(u64::MAX) => vec![part.clone()],
            runs => runs.into_iter().map(|run| Part::Run(run.start, run.end)).collect(),
        };
        self.aside = self.aside.iter().flat_map(cut).collect();
        self.deliveries.retain(|(at, _)| *at < end);
        self.until.retain(|(at, _)| *at < end);
        self.keys.retain(|(at, _)| *at < end);
        self.dead.retain(|(at, _)| *at < end);
        *self != before
    }

    /// Forgets the reasons that consumers have given.
    pub(in crate::leases) fn forget_reasons(&mut self) {
        for (_, reason) in &mut self.dead {
            if ![EXPIRED, RETURNED].contains(&&**reason) {
                *reason = REJECTED.into();
            }
        }
    }

    /// Returns true if messages were delivered before and not acked, or are dead.
    pub(in crate::leases) fn has_repeats(&self) -> bool {
        !self.deliveries.is_empty() || !self.dead.is_empty()
    }

    /// Like [`PartitionQueue::first_returned`].
    pub(in crate::leases) fn first_returned(
        &self,
        holds: &impl Fn(Offset, Option<Due>) -> bool,
    ) -> Option<(Offset, Option<Due>)> {
        let was_delivered = |at: &u64| self.deliveries.binary_search_by_key(at, |(at, _)| *at).is_ok();
        let retries = self
            .until
            .iter()
            .filter(|(at, _)| was_delivered(at))
            .map(|&(at, time)| (at, Some(Due::Wall(time))));
        let waiting = retries.chain(self.dead.iter().map(|(at, _)| (*at, None)));
        waiting
            .filter_map(|(at, due)| Some((Offset::new(at)?, due)))
            .filter(|&(at, due)| holds(at, due))
            .min()
    }

    /// Returns the highest offset up to which everything is settled.
    pub(in crate::leases) fn frontier(&self) -> Option<Offset> {
        let first_aside =
            self.aside.iter().flat_map(|part| part.runs(u64::MAX)).next().map_or(self.base, |run| run.start);
        first_aside.min(self.base).checked_sub(1).and_then(Offset::new)
    }
}

impl PartitionQueue {
    /// Returns the state to store, or `None` if the position is enough. With `with_leases`, it also includes messages
    /// on their first lease, because leases end with the process.
    pub(in crate::leases) fn save(&self, with_leases: bool, now: Now) -> Option<SavedQueue> {
        if !(self.has_details || with_leases && self.has_leases()) {
            return None;
        }
        let mut saved = SavedQueue::from_start(self.base);
        saved.settled = self.passed.ranges().map(|range| (range.start.get(), range.end.get())).collect();
        let mut aside = self.parked.all();
        for (offset, message) in self.unsettled.iter() {
            self.save_message(offset, message, now, &mut saved, &mut aside);
        }
        saved.aside = aside.parts();
        if with_leases {
            let first = self.leases.iter().filter(|(offset, _)| self.unsettled.get(**offset).is_none());
            let begun = first.filter(|(_, lease)| lease.expires.is_some());
            saved.deliveries.extend(begun.map(|(offset, lease)| (offset.get(), lease.deliveries)));
            saved.deliveries.sort_unstable();
        }
        Some(saved)
    }

    /// Adds what is known of a message to the lists of `saved`, and to `aside`.
    pub(super) fn save_message(
        &self,
        offset: Offset,
        message: &Message,
        now: Now,
        saved: &mut SavedQueue,
        aside: &mut Bits,
    ) {
        let at = offset.get();
        if message.is_aside {
            aside.insert(at);
        }
        let lease = self.leases.get(&offset).filter(|lease| lease.expires.is_some());
        let deliveries = lease.map_or(message.deliveries, |lease| lease.deliveries);
        if deliveries > 0 {
            saved.deliveries.push((at, deliveries));
        }
        saved.keys.extend(message.key.map(|key| (at, key)));
        match &message.wait {
            Wait::Until(time) => saved.until.push((at, time.unix_ms(now))),
            Wait::DeadLetter(reason) => saved.dead.push((at, Arc::clone(reason))),
            Wait::Nothing | Wait::ForKey | Wait::Turn(_) => {}
        }
    }

    /// Restores the queue from `saved` and `position`, for a log that holds the offsets from `oldest` to below `end`. A
    /// message is settled if `saved` or `position` says so.
    pub(in crate::leases) fn restore(
        saved: &SavedQueue,
        position: &ConsumerPosition,
        oldest: Offset,
        end: Offset,
    ) -> (Self, Recovery) {
        let offset = |value| Offset::new(value).unwrap_or(Offset::MAX);
        let mut queue = Self::from_start(offset(saved.base));
        for &(start, to) in saved.settled.iter().filter(|(start, to)| start < to) {
            queue.passed.insert(offset(start)..offset(to));
        }
        let mut aside = Bits::default();
        for run in saved.aside.iter().flat_map(|part| part.runs(end.get())) {
            queue.passed.insert(offset(run.start).max(queue.base)..offset(run.end));
            aside.insert_all(run);
        }
        // Those of which nothing more was saved are read again.
        queue.parked.unread = aside.clone();
        // Messages at or above the end belong to a log that no longer exists. Settled messages keep no state.
        let passed = queue.passed.clone();
        let is_open = |at: Offset| at >= queue.base && passed.first_absent(at) == at;
        let is_here = |at: &u64| offset(*at) < end && (aside.contains(*at) || is_open(offset(*at)));
        let mut change = |at: u64, change: &dyn Fn(&mut Message)| {
            if is_here(&at) {
                queue.parked.unread.remove(at);
                queue.unsettled.change(offset(at), |message| {
                    message.is_aside = aside.contains(at);
                    change(message);
                });
            }
        };
        for &(at, deliveries) in &saved.deliveries {
            change(at, &|message| message.deliveries = deliveries);
        }
        for &(at, time) in &saved.until {
            change(at, &|message| message.wait = Wait::Until(Due::Wall(time)));
        }
        for (at, reason) in &saved.dead {
            change(*at, &|message| message.wait = Wait::DeadLetter(Arc::clone(reason)));
        }
        let keys: BTreeMap<u64, u64> = saved.keys.iter().copied().filter(|(at, _)| is_here(at)).collect();
        keys.keys().for_each(|&at| change(at, &|_| ()));
        for (at, key) in keys {
            let is_first = queue.unsettled.set_key(offset(at), key);
            queue.unsettled.change(offset(at), |message| {
                // One that is not aside is read again in its turn, and must not be offered as well.
                if !is_first && message.is_aside && message.wait == Wait::Nothing {
                    message.wait = Wait::ForKey;
                }
            });
        }
        let stored = position.frontier.map_or(Offset::ZERO, |frontier| frontier.saturating_add(1));
        let clamped = stored.max(queue.base) > end;
        queue.base = queue.base.min(end);
        queue.next = queue.base;
        queue.passed.remove_from(end);
        queue.jump_to(stored.min(end));
        for &offset in position.acked.iter().filter(|&&offset| offset < end) {
            queue.parked.unread.remove(offset.get());
            queue.settle(offset);
            queue.acked_in_position.push(offset);
        }
        queue.advance();
        let free =
            queue.unsettled.iter().filter(|(_, message)| message.is_aside && message.wait == Wait::Nothing);
        queue.recalled.extend(free.map(|(offset, _)| offset).collect::<Vec<_>>());
        // Offsets beyond the end will belong to other messages. They must not stay settled on disk.
        queue.has_changed =
            saved.base > end.get() || saved.settled.last().is_some_and(|run| run.1 > end.get());
        queue.has_details = queue.has_changed
            || !queue.unsettled.is_empty()
            || !queue.parked.is_empty()
            || queue.has_many_acks();
        let lost = queue.jump_to(oldest);
        (queue, Recovery { clamped, lost })
    }
}

#[cfg(test)]
mod tests;
