//! Saves only what has changed in a large queue, and joins such changes after a restart.
//!
//! So the time that an ack needs to reach the disk does not depend on how many other messages wait.

use std::{collections::BTreeMap, sync::Arc};

use narad_core::format::Offset;

use super::{PartitionQueue, SavedQueue, bits::Bits, parking::at};
use crate::leases::{due::Now, offset_set::OffsetSet};

/// A state with at most this many entries is always stored whole. Its queue need not note what changes.
const FEW: usize = 64;

impl SavedQueue {
    /// Returns true if this is only the change of an earlier state.
    pub(in crate::leases) fn is_change(&self) -> bool {
        self.changed.is_some()
    }
}

impl PartitionQueue {
    /// Notes that `saved`, the present state, is being stored whole.
    pub(in crate::leases) fn note_stored(&mut self, saved: &SavedQueue) {
        let SavedQueue { settled, aside, deliveries, until, keys, dead, .. } = saved;
        let entries = settled.len() + aside.len() + deliveries.len() + until.len() + keys.len() + dead.len();
        self.unsettled.touched = (entries > FEW).then(OffsetSet::default);
    }

    /// Returns what has changed since the last call, or since [`note_stored`](Self::note_stored). `None` if the state
    /// must be stored whole.
    pub(in crate::leases) fn save_changes(&mut self, now: Now) -> Option<SavedQueue> {
        let touched = std::mem::take(self.unsettled.touched.as_mut()?);
        let mut saved = SavedQueue::from_start(self.base);
        let mut aside = Bits::default();
        for run in touched.ranges() {
            saved.settled.extend(self.passed.within(run.clone()).map(|run| (run.start.get(), run.end.get())));
            for (offset, message) in self.unsettled.range(run.clone()) {
                self.save_message(offset, message, now, &mut saved, &mut aside);
            }
            self.parked.within(run.start.get()..run.end.get()).for_each(|offset| aside.insert(offset));
        }
        saved.aside = aside.parts();
        saved.changed = Some(touched.ranges().map(|run| (run.start.get(), run.end.get())).collect());
        Some(saved)
    }
}

/// A saved state in a form that is cheap to change.
#[derive(Default)]
struct Joined {
    base: u64,
    settled: OffsetSet,
    aside: Bits,
    deliveries: BTreeMap<u64, u32>,
    until: BTreeMap<u64, i64>,
    keys: BTreeMap<u64, u64>,
    dead: BTreeMap<u64, Arc<str>>,
}

impl Joined {
    fn of(whole: SavedQueue) -> Self {
        let mut joined = Self::default();
        joined.add(whole);
        joined
    }

    fn add(&mut self, saved: SavedQueue) {
        for (start, end) in saved.changed.into_iter().flatten().filter(|(start, end)| start < end) {
            for offset in Vec::from_iter(self.aside.onwards(start).take_while(|&offset| offset < end)) {
                self.aside.remove(offset);
            }
            self.deliveries.extract_if(start..end, |_, _| true).for_each(drop);
            self.until.extract_if(start..end, |_, _| true).for_each(drop);
            self.keys.extract_if(start..end, |_, _| true).for_each(drop);
            self.dead.extract_if(start..end, |_, _| true).for_each(drop);
        }
        self.base = saved.base;
        for (start, end) in saved.settled {
            self.settled.insert(at(start)..at(end));
        }
        self.settled.remove_below(at(saved.base));
        for run in saved.aside.iter().flat_map(|part| part.runs(Offset::MAX.get())) {
            self.aside.insert_all(run);
        }
        self.deliveries.extend(saved.deliveries);
        self.until.extend(saved.until);
        self.keys.extend(saved.keys);
        self.dead.extend(saved.dead);
    }

    fn finish(self) -> SavedQueue {
        SavedQueue {
            base: self.base,
            settled: self.settled.ranges().map(|run| (run.start.get(), run.end.get())).collect(),
            aside: self.aside.parts(),
            deliveries: self.deliveries.into_iter().collect(),
            until: self.until.into_iter().collect(),
            keys: self.keys.into_iter().collect(),
            dead: self.dead.into_iter().collect(),
            ..SavedQueue::default()
        }
    }
}

/// Returns the state of each group from stored details: JSON objects, oldest first. Each has some groups with their whole
/// state, with its change, or with `null` if they were deleted.
pub(in crate::leases) fn decode(stored: &[u8]) -> serde_json::Result<BTreeMap<u64, SavedQueue>> {
    let mut whole = BTreeMap::new();
    let mut joined = BTreeMap::new();
    for groups in
        serde_json::Deserializer::from_slice(stored).into_iter::<BTreeMap<u64, Option<SavedQueue>>>()
    {
        for (group, saved) in groups? {
            let before = whole.remove(&group);
            match saved {
                Some(change) if change.is_change() => {
                    joined.entry(group).or_insert_with(|| Joined::of(before.unwrap_or_default())).add(change);
                }
                saved => {
                    joined.remove(&group);
                    whole.extend(saved.map(|saved| (group, saved)));
                }
            }
        }
    }
    whole.extend(joined.into_iter().map(|(group, joined)| (group, joined.finish())));
    Ok(whole)
}
