//! Assigns the records of a topic's partitions to waiting consumers.
//!
//! Runs under the topic's lock and does no I/O.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
    time::Duration,
};

use narad_core::identity::PartitionId;

use super::{
    Receipt,
    receipt::Grants,
    shared::Shared,
    topic::State,
    waiters::{Head, Ticket},
};

/// A batch from a backlog consists of about this many runs of consecutive records. Each run costs a read.
const RUNS: usize = 4;
/// With more active partitions, a batch is one run. Their frames may not fit into the cache, so most runs need the file.
const MANY_ACTIVE: usize = 64;
/// One of that many partitions then gives up to this many batches in a row, while its frame is still in the cache.
const BATCHES_IN_TURN: usize = 10;
/// How often the store hears of consumers. Otherwise it would close quiet logs, and the next consume would scan them.
const KEEP_OPEN: Duration = Duration::from_secs(1);

/// A consumer that is being served.
#[derive(Clone, Copy)]
struct Taker {
    ticket: Ticket,
    /// The most records that it wants.
    max: usize,
    /// True if there is nothing else for it, so that it also gets failing messages before their turn.
    has_room_left: bool,
}

impl State {
    /// Serves consumers in order until no consumer at the head of a line can get a record.
    pub(super) fn assign(&mut self, shared: &Shared, now: Duration) {
        if now >= self.keep_open_at && !self.waiters.is_empty() {
            self.keep_open_at = now.saturating_add(KEEP_OPEN);
            shared.store.keep_open(&self.topic.spec.name);
        }
        let mut heads: BinaryHeap<_> = self.waiters.heads(&self.active).into_iter().map(Reverse).collect();
        while let Some(Reverse(Head { ticket, partition, max })) = heads.pop() {
            let taker = Taker { ticket, max, has_room_left: false };
            let mut grants = self.collect(partition, taker, shared, now);
            self.lacked_room &= !grants.is_empty();
            if grants.len() < max && !self.lacked_room && !self.active.is_empty() {
                let taker = Taker { ticket, max: max - grants.len(), has_room_left: true };
                grants.extend(self.collect(partition, taker, shared, now));
            }
            if !grants.is_empty() {
                self.waiters.serve(partition, ticket, grants);
                heads.extend(self.waiters.head(partition).map(Reverse));
            } else if partition.is_none() {
                // If a consumer that accepts any partition gets nothing, no other consumer would get anything.
                return;
            }
        }
    }

    /// Takes records of the partition `pinned`, or of any partition if it is `None`.
    fn collect(
        &mut self,
        pinned: Option<PartitionId>,
        taker: Taker,
        shared: &Shared,
        now: Duration,
    ) -> Grants {
        let Some(partition) = pinned else { return self.collect_any(taker, shared, now) };
        std::iter::from_fn(|| self.take(partition, taker, shared, now)).take(taker.max).collect()
    }

    /// Takes a run of records from each partition in turn, so that a busy partition does not starve the others.
    fn collect_any(&mut self, taker: Taker, shared: &Shared, now: Duration) -> Grants {
        let max = taker.max;
        let after = |partition: PartitionId| PartitionId(partition.0.saturating_add(1));
        let runs = if self.active.len() > MANY_ACTIVE { 1 } else { RUNS };
        // On an ordered topic, consecutive records often have to wait for each other.
        let run = if self.topic.ordered { 1 } else { (max / runs).max(1) };
        let (mut grants, mut again) = (Grants::new(), VecDeque::new());
        let (mut unasked, mut next) = (self.active.len(), self.turn);
        while let Some(partition) = if unasked > 0 { self.next_active(next) } else { again.pop_front() } {
            (unasked, next) = (unasked.saturating_sub(1), after(partition));
            let before = grants.len();
            let records = std::iter::from_fn(|| self.take(partition, taker, shared, now));
            grants.extend(records.take(run.min(max - before)));
            if grants.len() == max {
                break;
            }
            if grants.len() == before + run {
                again.push_back(partition);
            }
        }
        if let Some((first, last)) = grants.first().zip(grants.last()) {
            let is_one_run = run > 1 && grants.len() == run && first.partition == last.partition;
            let stays = is_one_run && run == max && self.batches_in_turn + 1 < BATCHES_IN_TURN;
            self.batches_in_turn = if stays { self.batches_in_turn + 1 } else { 0 };
            self.turn = if stays { last.partition } else { after(last.partition) };
        }
        grants
    }

    /// Leases the next record of a partition.
    fn take(
        &mut self,
        partition: PartitionId,
        Taker { ticket, has_room_left, .. }: Taker,
        shared: &Shared,
        now: Duration,
    ) -> Option<Receipt> {
        let max_in_flight = self.topic.max_in_flight;
        let ordered = self.topic.ordered;
        if ordered && self.readers.get(&partition).is_some_and(|&reader| reader != ticket) {
            return None;
        }
        // The keys of picked records are not known, and the records may come back.
        if ordered && self.queue(partition)?.has_picked() {
            return None;
        }
        let log = self.cell(partition).filter(|cell| !cell.is_shut())?.log.as_ref()?;
        let (oldest, end) = (log.oldest_offset(), log.stable_offset());
        self.jump(partition, oldest);
        let nonce = rand::random();
        let taken = self.change(partition, |queue| {
            queue.pass_known(|| shared.clocks());
            if has_room_left {
                queue.take_out_of_turn(now, end, max_in_flight, nonce)
            } else {
                queue.take(now, end, max_in_flight, nonce)
            }
        });
        let Some(offset) = taken? else {
            if has_room_left || !self.queue(partition)?.has_turns() {
                self.deactivate(partition, end);
            }
            return None;
        };
        if ordered {
            self.readers.insert(partition, ticket);
        }
        Some(Receipt { partition, offset, nonce })
    }
}
