//! One share session: its epoch, the partitions that it reads, and its leases. A state machine without I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use kafka_protocol::ResponseError;
use narad_broker::{Receipt, Session};
use tokio::time::Instant;
use uuid::Uuid;

use super::{name::Name, settings::GroupSettings};
use crate::{
    budget::{Charge, FULL_REASON, Payer},
    fault::{Fault, Result},
};

/// The epoch of a request that opens a session.
pub(super) const OPEN: i32 = 0;
/// The epoch of a request that closes its session.
pub(super) const CLOSE: i32 = -1;
/// The most partitions of a session.
const MAX_PARTITIONS: usize = 50_000;
/// About what each of them takes in memory, in bytes.
const PLACE_BYTES: usize = 2 * size_of::<Place>();
/// How often receipts are dropped whose leases have run out. Each stays this much longer than its lease.
const SWEEP: Duration = Duration::from_secs(30);

/// A topic's id, and a partition as the client has named it.
pub(super) type Place = (Uuid, i32);

pub(super) struct ShareSession {
    pub(super) group: Name,
    pub(super) member: String,
    /// The caller of the last request. It gives the leases back.
    pub(super) caller: Session,
    /// The epoch of the next request.
    epoch: i32,
    pub(super) wanted: BTreeSet<Place>,
    /// The memory of `wanted`.
    charge: Charge,
    /// The names of the topics that were found.
    pub(super) names: BTreeMap<Uuid, Arc<str>>,
    /// With the time at which they were read.
    pub(super) settings: Option<(GroupSettings, Instant)>,
    pub(super) leases: Leases,
}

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

impl ShareSession {
    pub(super) fn new(group: Name, member: &str, caller: Session) -> Self {
        let (wanted, charge, names, settings, leases) = Default::default();
        Self {
            group,
            member: member.to_owned(),
            caller,
            epoch: OPEN,
            wanted,
            charge,
            names,
            settings,
            leases,
        }
    }

    /// Takes the epoch of a request.
    pub(super) fn advance(&mut self, epoch: i32) -> Result<()> {
        if epoch != self.epoch && epoch != CLOSE {
            let reason = format!("the share session is at the epoch {}, not {epoch}", self.epoch);
            return Err(Fault::new(ResponseError::InvalidShareSessionEpoch, reason));
        }
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        Ok(())
    }

    /// Adds partitions, and then forgets some. A forgotten partition keeps its leases.
    pub(super) fn update(
        &mut self,
        added: impl Iterator<Item = Place>,
        forgotten: impl Iterator<Item = Place>,
        payer: &Payer,
    ) -> Result<()> {
        for place in added {
            if self.wanted.contains(&place) {
                continue;
            }
            if self.wanted.len() >= MAX_PARTITIONS {
                let reason = format!("a share session has at most {MAX_PARTITIONS} partitions");
                return Err(Fault::new(ResponseError::InvalidRequest, reason));
            }
            let more = payer.pay((self.wanted.len() + 1) * PLACE_BYTES, Some(&self.charge));
            self.charge
                .add(more.map_err(|_| Fault::new(ResponseError::ShareSessionLimitReached, FULL_REASON))?);
            self.wanted.insert(place);
        }
        for place in forgotten {
            self.wanted.remove(&place);
            self.names.remove(&place.0);
        }
        Ok(())
    }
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
