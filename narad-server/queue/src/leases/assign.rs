//! Assigns the records of a topic's partitions to waiting consumers.
//!
//! Runs under the topic's lock and does no I/O.

use std::time::Duration;

use narad_core::identity::PartitionId;

use super::{
    Receipt,
    group::QueueId,
    partition::{Caps, PartitionQueue},
    shared::Shared,
    topic::State,
    waiters::Ticket,
};

/// The longest interval between two checks of delayed messages, because the clock may jump.
const LOOK: Duration = Duration::from_secs(1);

impl State {
    /// Serves consumers in order until no consumer at the head of a line can get a record.
    pub(super) fn assign(&mut self, shared: &Shared, now: Duration) {
        let mut exhausted: Vec<PartitionId> = Vec::new();
        loop {
            let first = self
                .waiters
                .heads()
                .filter(|(partition, ..)| partition.is_none_or(|partition| !exhausted.contains(&partition)))
                .min_by_key(|&(_, ticket, _)| ticket);
            let Some((partition, ticket, max)) = first else { return };
            let grants = match partition {
                Some(partition) => self.collect_pinned(partition, (ticket, max), shared, now),
                None => self.collect_any((ticket, max), shared, now),
            };
            match (grants.is_empty(), partition) {
                (false, _) => self.waiters.serve(partition, ticket, grants),
                (true, Some(partition)) => exhausted.push(partition),
                // If a consumer that accepts any partition gets nothing, no other consumer would get anything.
                (true, None) => return,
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
        let (mut grants, mut misses) = (Vec::new(), 0);
        while grants.len() < max && misses < self.cells.len() {
            let index = self.turn % self.cells.len();
            self.turn = index + 1;
            let partition = u32::try_from(index).map_or(PartitionId(u32::MAX), PartitionId);
            match self.take(partition, ticket, shared, now) {
                Some(grant) => {
                    grants.push(grant);
                    misses = 0;
                }
                None => misses += 1,
            }
        }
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
        let offset = taken?;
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
