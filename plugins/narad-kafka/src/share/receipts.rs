//! Keeps the receipts of a share session, because clients acknowledge by offset.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use narad_broker::Receipt;
use tokio::time::Instant;
use uuid::Uuid;

use super::session::Place;

/// How often receipts are dropped whose leases have run out. Each stays this much longer than its lease.
const SWEEP: Duration = Duration::from_secs(30);

/// The leases that a session has given to its client, by partition and offset.
#[derive(Debug, Default)]
pub(super) struct Leases {
    held: BTreeMap<Place, Held>,
    next_sweep: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Held {
    pub(super) topic: Arc<str>,
    by_offset: BTreeMap<u64, Lease>,
}

#[derive(Debug)]
struct Lease {
    receipt: Receipt,
    since: Instant,
    length: Duration,
}

impl Leases {
    pub(super) fn add(
        &mut self,
        place: Place,
        topic: &Arc<str>,
        receipts: impl Iterator<Item = Receipt>,
        length: Duration,
        now: Instant,
    ) {
        self.sweep(now);
        let new = || Held { topic: Arc::clone(topic), by_offset: BTreeMap::new() };
        let leases = receipts.map(|receipt| (receipt.offset.get(), Lease { receipt, since: now, length }));
        self.held.entry(place).or_insert_with(new).by_offset.extend(leases);
    }

    /// Returns the receipts from the offset `first` to `last`, which must not be less.
    pub(super) fn between(&self, place: Place, first: u64, last: u64) -> impl Iterator<Item = Receipt> {
        let held = self.held.get(&place).into_iter();
        held.flat_map(move |held| held.by_offset.range(first..=last)).map(|(_, lease)| lease.receipt)
    }

    /// Drops the receipts of leases that have ended.
    pub(super) fn remove(&mut self, place: Place, receipts: impl Iterator<Item = Receipt>) {
        let Some(held) = self.held.get_mut(&place) else { return };
        for receipt in receipts {
            held.by_offset.remove(&receipt.offset.get());
        }
        if held.by_offset.is_empty() {
            self.held.remove(&place);
        }
    }

    /// Notes that leases have begun anew.
    pub(super) fn renew(&mut self, place: Place, receipts: &[Receipt], now: Instant) {
        let Some(held) = self.held.get_mut(&place) else { return };
        for receipt in receipts {
            held.by_offset.entry(receipt.offset.get()).and_modify(|lease| lease.since = now);
        }
    }

    /// Returns the topics that have leases.
    pub(super) fn topics(&self) -> impl Iterator<Item = (Uuid, Arc<str>)> {
        self.held.iter().map(|((id, _), held)| (*id, Arc::clone(&held.topic)))
    }

    /// Removes and returns the leases of the partitions for which `is_taken` returns true.
    pub(super) fn take(&mut self, is_taken: impl Fn(&Place) -> bool) -> Vec<Held> {
        self.held.extract_if(.., |place, _| is_taken(place)).map(|(_, held)| held).collect()
    }

    /// Without this, a client that acknowledges nothing would fill the memory.
    fn sweep(&mut self, now: Instant) {
        if self.next_sweep > Some(now) {
            return;
        }
        self.next_sweep = Some(now + SWEEP);
        self.held.retain(|_, held| {
            held.by_offset.retain(|_, lease| now - lease.since < lease.length.saturating_add(SWEEP));
            !held.by_offset.is_empty()
        });
    }
}

impl Held {
    pub(super) fn receipts(&self) -> impl Iterator<Item = Receipt> {
        self.by_offset.values().map(|lease| lease.receipt)
    }
}

#[cfg(test)]
mod tests {
    use narad_broker::PartitionId;

    use super::*;

    #[test]
    fn ka_63_receipts_are_dropped_after_their_leases_unless_they_were_renewed() {
        let place = (Uuid::nil(), 0);
        let receipt = |offset: u32| Receipt { partition: PartitionId(0), offset: offset.into(), nonce: 1 };
        let length = Duration::from_secs(60);
        let begun = Instant::now();
        let mut leases = Leases::default();
        leases.add(place, &"t".into(), [0, 1].map(receipt).into_iter(), length, begun);
        leases.renew(place, &[receipt(1)], begun + length / 2);

        leases.add(place, &"t".into(), [receipt(2)].into_iter(), length, begun + length + SWEEP);

        assert_eq!(Vec::from_iter(leases.between(place, 0, u64::MAX)), [1, 2].map(receipt));
    }
}
