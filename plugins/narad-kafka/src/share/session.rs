//! One share session: its epoch, the partitions that it reads, and its leases. A state machine without I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use kafka_protocol::ResponseError;
use narad_broker::Session;
use tokio::time::Instant;
use uuid::Uuid;

use super::{directory::Key, receipts::Leases, settings::GroupSettings};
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

/// A topic's id, and a partition as the client has named it.
pub(super) type Place = (Uuid, i32);

pub(super) struct ShareSession {
    pub(super) key: Key,
    pub(super) has_ended: bool,
    /// Finds the owners of its partitions, and gives its leases back. The caller may have lost its grants by then.
    pub(super) broker: Session,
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

impl ShareSession {
    pub(super) fn new(key: Key, broker: Session) -> Self {
        let (wanted, charge, names, settings, leases) = Default::default();
        Self { key, has_ended: false, broker, epoch: OPEN, wanted, charge, names, settings, leases }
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

    /// Forgets the partitions and frees their memory. The caller gives the leases back.
    pub(super) fn end(&mut self) {
        self.has_ended = true;
        self.wanted.clear();
        self.names.clear();
        self.charge = Charge::default();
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
