//! Assigns the records of a topic's partitions to waiting consumers.
//!
//! Runs under the topic's lock and does no I/O.

use std::{cmp::Reverse, collections::BinaryHeap, time::Duration};

use narad_core::identity::PartitionId;

use super::{
    Receipt,
    partition::Caps,
    shared::Shared,
    topic::State,
    waiters::{Head, Ticket},
};

impl State {
    /// Serves consumers in order until no consumer at the head of a line can get a record.
    pub(super) fn assign(&mut self, shared: &Shared, now: Duration) {
        let mut heads: BinaryHeap<_> = self.waiters.heads(&self.active).into_iter().map(Reverse).collect();
        while let Some(Reverse(Head { ticket, partition, max })) = heads.pop() {
            let grants = match partition {
                Some(partition) => self.collect_pinned(partition, (ticket, max), shared, now),
                None => self.collect_any((ticket, max), shared, now),
            };
            if !grants.is_empty() {
                self.waiters.serve(partition, ticket, grants);
                heads.extend(self.waiters.head(partition).map(Reverse));
            } else if partition.is_none() {
                // If a consumer that accepts any partition gets nothing, no other consumer would get anything.
                return;
            }
        }
    }

    fn collect_pinned(
        &mut self,
        partition: PartitionId,
        (ticket, max): (Ticket, usize),
        shared: &Shared,
        now: Duration,
    ) -> Vec<Receipt> {
        std::iter::from_fn(|| self.take(partition, ticket, shared, now)).take(max).collect()
    }

    /// Takes one record from each partition in turn, so that a busy partition does not starve the others.
    fn collect_any(
        &mut self,
        (ticket, max): (Ticket, usize),
        shared: &Shared,
        now: Duration,
    ) -> Vec<Receipt> {
        let after = |partition: PartitionId| PartitionId(partition.0.saturating_add(1));
        let (mut grants, mut next) = (Vec::new(), self.turn);
        for _ in 0..self.active.len() {
            let Some(partition) = self.next_active(next).filter(|_| grants.len() < max) else { break };
            grants.extend(self.take(partition, ticket, shared, now));
            next = after(partition);
        }
        // Ask each partition again after each record that it gives. `grants` keeps their order.
        let mut index = 0;
        while grants.len() < max
            && let Some(&Receipt { partition, .. }) = grants.get(index)
        {
            grants.extend(self.take(partition, ticket, shared, now));
            index += 1;
        }
        self.turn = grants.last().map_or(self.turn, |last| after(last.partition));
        grants
    }

    /// Leases the next record of a partition.
    fn take(
        &mut self,
        partition: PartitionId,
        ticket: Ticket,
        shared: &Shared,
        now: Duration,
    ) -> Option<Receipt> {
        let caps =
            Caps { max_in_flight: self.topic.max_in_flight, max_acked_ahead: self.topic.max_acked_ahead };
        let ordered = self.topic.ordered;
        if ordered && self.readers.get(&partition).is_some_and(|&reader| reader != ticket) {
            return None;
        }
        let log = self.cell(partition).filter(|cell| !cell.is_shut())?.log.as_ref()?;
        let (oldest, end) = (log.oldest_offset(), log.high_watermark());
        self.jump(partition, oldest, &shared.store);
        let nonce = rand::random();
        let taken = self.change(partition, &shared.store, |queue| {
            queue.pass_known(|| shared.clocks());
            queue.take(now, end, caps, nonce)
        });
        let Some(offset) = taken? else {
            self.deactivate(partition, end);
            return None;
        };
        if ordered {
            self.readers.insert(partition, ticket);
        }
        Some(Receipt { partition, offset, nonce })
    }
}
