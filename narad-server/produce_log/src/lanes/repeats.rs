//! Knows which messages a power loss could still repeat: those from the durable checkpoint on.
//!
//! A message that skips the produce log is never repeated, so an earlier one could land behind it. In a compacted topic,
//! that would bring an old value back. The messages of all topics count, because a topic can get a policy at any time.

use foldhash::HashMap;
use narad_core::format::Offset;

use super::{Lanes, lane::Lane};
use crate::log::destination::Route;

/// How far the durable checkpoint is behind each partition.
#[derive(Debug, Default)]
pub(super) struct Repeats {
    durable: Offset,
    /// The end of the messages of an earlier process. Those that are in their partitions enter no lane.
    inherited: Offset,
    /// The offset after the last message of each partition, until the durable checkpoint has reached it.
    ends: HashMap<Route, Offset>,
}

impl Repeats {
    pub(super) fn after(inherited: Offset) -> Self {
        Self { inherited, ..Self::default() }
    }

    /// Notes that a message has entered its lane.
    pub(super) fn note(&mut self, route: &Route, offset: Offset) {
        let end = offset.saturating_add(1);
        match self.ends.get_mut(route) {
            Some(known) => *known = end,
            None => drop(self.ends.insert(route.clone(), end)),
        }
    }
}

impl Lanes {
    /// Notes that no start begins before `checkpoint`.
    pub(crate) fn note_durable(&self, checkpoint: Offset) {
        let repeats = &mut self.state.lock().repeats;
        repeats.durable = checkpoint;
        repeats.ends.retain(|_, end| *end > checkpoint);
    }

    /// Returns the checkpoint that must become durable before a message skips the produce log, unless it is. The caller
    /// has the turn of the lane.
    pub(super) fn checkpoint_needed_by(&self, route: &Route) -> Option<Offset> {
        let state = self.state.lock();
        let Repeats { durable, inherited, ends } = &state.repeats;
        let entered = ends.get(route).map_or(*inherited, |end| *end.max(inherited));
        // The messages that still wait in the lane come after the caller's.
        let waiting = state.lanes.get(route).and_then(Lane::oldest);
        Some(entered.min(waiting.unwrap_or(Offset::MAX))).filter(|needed| needed > durable)
    }

    /// Waits until each message below `end` is in its partition or parked. Returns the checkpoint.
    pub(crate) async fn checkpoint_from(&self, end: Offset) -> Offset {
        self.until(|state| Some(state.checkpoint()).filter(|checkpoint| *checkpoint >= end)).await
    }
}
