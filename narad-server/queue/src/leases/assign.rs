//! Assigns the records of a topic's partitions to waiting consumers.
//!
//! Runs under the topic's lock and does no I/O.

use std::{cmp::Reverse, collections::BinaryHeap, time::Duration};

use narad_core::identity::PartitionId;

use super::{
    Receipt,
    group::QueueId,
    partition::{Caps, PartitionQueue},
    shared::Shared,
    topic::State,
    waiters::{Head, Ticket},
};

/// The longest interval between two checks of delayed messages, because the clock may jump.
const LOOK: Duration = Duration::from_secs(1);

impl State {
    /// Serves consumers in order until no consumer at the head of a line can get a record.
    pub(super) fn assign(&mut self, shared: &Shared, now: Duration) {
        let lines =
            self.waiters.lines().filter(|line| line.is_none_or(|partition| self.active.contains(&partition)));
        let mut heads: BinaryHeap<_> =
            lines.filter_map(|line| self.waiters.head(line)).map(Reverse).collect();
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
        let (oldest, end) = {
            let cell = self.cell(partition).filter(|cell| !cell.is_shut())?;
            if ordered && cell.reader.is_some_and(|reader| reader != ticket) {
                return None;
            }
            let log = cell.log.as_ref()?;
            (log.oldest_offset(), log.high_watermark())
        };
        self.jump(partition, oldest, &shared.store);
        let nonce = rand::random();
        let queue = self.queue(partition)?;
        queue.pass_known(|| shared.clocks());
        let taken = queue.take(now, end, caps, nonce);
        self.note_details(partition, &shared.store);
        let Some(offset) = taken else {
            self.deactivate_if_settled(partition);
            return None;
        };
        if ordered {
            self.cell(partition)?.reader = Some(ticket);
        }
        Some(Receipt { partition, offset, nonce })
    }

    /// Sets the pump's alarm for the next lease expiry or due message, if a consumer is waiting. With a dead-letter
    /// topic, lease expiries set the alarm even without consumers.
    pub(super) fn arm(&mut self, id: QueueId, shared: &Shared, now: Duration) {
        self.alarm = self.alarm.filter(|&at| at > now);
        let has_waiters = !self.waiters.is_empty();
        if !has_waiters && !self.topic.has_dead_letter {
            return;
        }
        let cells = || self.watched.iter().filter_map(|partition| self.cells.get(partition.0 as usize));
        let queues = || cells().filter_map(|cell| cell.queue.as_ref());
        let expiry = queues().filter_map(PartitionQueue::next_expiry).min();
        let times = queues().flat_map(PartitionQueue::next_due).filter(|_| has_waiters);
        let due = times.map(|due| due.left(shared.clocks())).min().map(|left| {
            let left = u64::try_from(left).unwrap_or_default();
            now.saturating_add(Duration::from_millis(left).min(LOOK))
        });
        let next = expiry.into_iter().chain(due).min();
        if let Some(at) = next.filter(|&at| self.alarm.is_none_or(|alarm| at < alarm)) {
            self.alarm = Some(at);
            shared.signals.set_alarm(at, id);
        }
    }
}
