//! Reports the positions of a topic's children to the store, before retention deletes anything.
//!
//! Answers from memory. A child counts as soon as its link is being made. While the position of a child is unknown,
//! nothing counts as settled.

use std::sync::Weak;

use narad_core::{
    format::Offset,
    identity::{Incarnation, PartitionId},
    internal::{Expired, Followed, Followers},
    units::duration::millis,
};

use super::{cursor::Progress, shared::Shared};
use crate::leases::KEPT_AFTER_DUE;

/// A placeholder that reports all positions as unknown and holds all records, used until the fan-out has started.
#[derive(Debug, Clone, Copy)]
pub struct NotKnownYet;

impl Followers for NotKnownYet {
    fn followed(&self, _: &str, _: Incarnation, _: PartitionId) -> Followed {
        Followed::Unknown
    }

    fn hold(&self, _: &Expired<'_>) -> Option<Offset> {
        Some(Offset::ZERO)
    }
}

/// The children of all links of a fan-out.
#[derive(Debug)]
pub(super) struct Children(pub(super) Weak<Shared>);

impl Followers for Children {
    fn followed(&self, _: &str, incarnation: Incarnation, partition: PartitionId) -> Followed {
        let Some(shared) = self.0.upgrade() else { return Followed::Unknown };
        if !shared.certainty.is_certain(incarnation) {
            return Followed::Unknown;
        }
        let mut lowest: Option<Offset> = None;
        for link in shared.children_of(incarnation) {
            let Some(next) = link.known_cursor(partition).and_then(|cursor| cursor.next()) else {
                return Followed::Unknown;
            };
            lowest = Some(lowest.map_or(next, |lowest| lowest.min(next)));
        }
        lowest.map_or(Followed::ByNobody, Followed::Below)
    }

    /// Holds what waits for its copy to a child with a delay. A wall clock that was set forward makes it look expired.
    fn hold(&self, expired: &Expired<'_>) -> Option<Offset> {
        let shared = self.0.upgrade()?;
        let since = shared.now().steady.saturating_sub(millis(KEPT_AFTER_DUE));
        let delayed = shared.children_of(expired.incarnation).into_iter().filter(|link| link.delay_ms > 0);
        let cursors = delayed.filter_map(|link| link.known_cursor(expired.partition));
        // Without a time, no pass has looked at the next record yet.
        let waits = |one: &Progress| one.head_due_ms.map_or(!one.failing, |due| due > since);
        cursors
            .map(|cursor| cursor.progress())
            .filter(waits)
            .map(|one| one.next.unwrap_or(Offset::ZERO))
            .min()
    }
}
