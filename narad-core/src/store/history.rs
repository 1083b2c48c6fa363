//! Records which offsets each partition of a topic may have used. This history is kept outside their directories, so
//! that a partition whose files are gone is not mistaken for a new one.
//!
//! The owner of the metadata, or else the store, keeps histories for the next start. Nothing here touches a file. A
//! history only grows, so two of them are merged by keeping the later one.

use parking_lot::RwLock;

use crate::{format::Offset, identity::PartitionId, log::OFFSET_STEP as STEP};

/// How far the limit is set ahead of a log: more offsets than the commits in progress can use.
const AHEAD: u64 = 1 << 20;

/// The history of one partition. The default is that of a partition that never had a message.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub struct PartitionHistory {
    /// Where its log begins. Above 0 if missing messages were given up.
    pub start: Offset,
    /// An exclusive upper bound of the assigned offsets; `None` if there was no message since `start`.
    pub limit: Option<Offset>,
}

impl PartitionHistory {
    /// Returns the history that must be stored before a record is written at `next`.
    #[must_use]
    pub fn reaching(self, next: Offset) -> Self {
        if self.covers(next) {
            return self;
        }
        let limit = next.get().saturating_add(AHEAD).div_ceil(STEP).saturating_mul(STEP);
        Self { limit: Some(Offset::new(limit).unwrap_or(Offset::MAX)), ..self }
    }

    /// Returns true if a record can be written at `next` without storing a new history.
    pub fn covers(self, next: Offset) -> bool {
        self.limit.is_some_and(|limit| next.saturating_add(AHEAD) <= limit)
    }

    /// Returns the history after the messages were given up. No offset is assigned twice.
    pub(super) fn given_up(self) -> Self {
        Self { start: self.limit.unwrap_or(self.start), limit: None }
    }
}

/// The history of the partitions of one topic incarnation. The store and the owner of the metadata share it.
#[derive(Debug, Default)]
pub struct TopicHistory(RwLock<Vec<PartitionHistory>>);

impl TopicHistory {
    /// Returns the history of a partition.
    pub fn of(&self, partition: PartitionId) -> PartitionHistory {
        self.0.read().get(partition.0 as usize).copied().unwrap_or_default()
    }

    /// Returns the history of each partition, up to the last one that has one.
    pub fn all(&self) -> Vec<PartitionHistory> {
        self.0.read().clone()
    }

    /// Merges histories stored elsewhere. A later history that is already known stays.
    pub fn learn(&self, partitions: impl IntoIterator<Item = (PartitionId, PartitionHistory)>) {
        let mut known = self.0.write();
        for (PartitionId(partition), history) in partitions {
            let index = partition as usize;
            if history == PartitionHistory::default() {
                continue;
            }
            if known.len() <= index {
                known.resize_with(index + 1, PartitionHistory::default);
            }
            if let Some(known) = known.get_mut(index) {
                *known = history.max(*known);
            }
        }
    }

    /// Returns true if any partition has messages that were not given up.
    pub(super) fn had_messages(&self) -> bool {
        self.0.read().iter().any(|partition| partition.limit.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: u64) -> Offset {
        Offset::new(offset).unwrap()
    }

    #[test]
    fn a_limit_is_a_multiple_ahead_of_the_log() {
        let new = PartitionHistory::default();
        assert!(!new.covers(Offset::ZERO));
        let first = new.reaching(Offset::ZERO);
        assert_eq!(first.limit, Some(at(STEP)));
        assert!(first.covers(at(STEP - AHEAD)) && !first.covers(at(STEP - AHEAD + 1)));
        assert_eq!(first.reaching(at(5)), first);
        assert_eq!(first.reaching(at(STEP - 1)).limit, Some(at(2 * STEP)));
        assert_eq!(first.reaching(Offset::MAX).limit, Some(Offset::MAX));
    }

    #[test]
    fn each_loss_moves_the_start_to_the_next_multiple() {
        let lost = PartitionHistory::default().reaching(Offset::ZERO).given_up();
        assert_eq!(lost, PartitionHistory { start: at(STEP), limit: None });
        assert_eq!(lost.given_up(), lost, "nothing was written since");
        assert_eq!(lost.reaching(at(STEP)).given_up().start, at(2 * STEP));
    }

    #[test]
    fn what_is_later_stays_in_whatever_order_it_is_learned() {
        let first = PartitionHistory::default().reaching(Offset::ZERO);
        let (lost, again) = (first.given_up(), first.given_up().reaching(at(STEP)));
        let history = TopicHistory::default();
        for (learned, known) in [(first, first), (lost, lost), (first, lost), (again, again), (lost, again)] {
            history.learn([(PartitionId(2), learned)]);
            assert_eq!(history.of(PartitionId(2)), known);
        }
        assert_eq!(history.all(), [PartitionHistory::default(), PartitionHistory::default(), again]);
        assert!(history.had_messages());
    }
}
