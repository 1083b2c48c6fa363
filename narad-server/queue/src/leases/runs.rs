//! Leases runs on an ordered topic: the first unsettled message of a key, and those that follow it.
//!
//! A plain consume finds the first messages. It sets their followers aside, and this module takes them from there.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use crate::{partitioner, partitions::with_open_log};
use narad_core::{format::Record, internal::trace::step};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::{
    Consume, Delivery, QueueError, QueueTopic, Queues, Receipt,
    consume::{PATIENCE, consume},
    shared::Shared,
    topic::TopicQueue,
};

/// The length of the leases while a run is put together.
const GATHERING: Duration = Duration::from_secs(60);
/// For each message that is wanted, this many are read to find the followers of the first.
const LOOK_AHEAD: usize = 2;
/// How long an attempt is remembered.
const ATTEMPT_KEPT: Duration = Duration::from_secs(300);

/// Asks a consume for runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Runs {
    /// Names the request. A repeat within five minutes gets the same leases, renewed, if all of them are in force.
    pub attempt: Option<u64>,
}

/// The leases that recent attempts got, each with its number of deliveries.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    by_name: HashMap<u64, (Duration, Vec<(Receipt, u32)>)>,
    by_age: VecDeque<(Duration, u64)>,
    /// The channel of a running attempt closes at its end.
    running: HashMap<u64, watch::Sender<()>>,
}

impl Attempts {
    /// Notes that an attempt runs, or returns the channel of a running one with this name.
    fn begin(&mut self, name: u64) -> Result<(), watch::Receiver<()>> {
        if let Some(running) = self.running.get(&name) {
            return Err(running.subscribe());
        }
        self.running.insert(name, watch::Sender::default());
        Ok(())
    }

    /// Forgets the oldest attempts that can no longer be repeated, for their age or because a lease `has_ended`.
    fn forget_old(&mut self, now: Duration, has_ended: impl Fn(&Receipt) -> bool) {
        while let Some(&(at, name)) = self.by_age.front() {
            // A later attempt can have the same name.
            if let Some((_, leases)) = self.by_name.get(&name).filter(|(latest, _)| *latest == at) {
                if now.saturating_sub(at) < ATTEMPT_KEPT && !leases.iter().any(|(lease, _)| has_ended(lease))
                {
                    return;
                }
                self.by_name.remove(&name);
            }
            self.by_age.pop_front();
        }
    }

    fn note(&mut self, name: u64, now: Duration, deliveries: &[Delivery]) {
        self.by_name
            .insert(name, (now, deliveries.iter().map(|one| (one.receipt, one.deliveries)).collect()));
        self.by_age.push_back((now, name));
    }
}

impl Queues {
    /// Like [`consume`](Self::consume), but an ordered topic gives several messages of a key at once. They are returned
    /// key by key, each key in its order.
    ///
    /// # Errors
    /// As [`consume`](Self::consume).
    pub async fn consume_runs(
        &self,
        topic: &QueueTopic,
        mut request: Consume,
        runs: Runs,
    ) -> Result<Vec<Delivery>, QueueError> {
        let shared = &self.shared;
        if shared.is_closed() || !topic.ordered {
            return self.consume(topic, request).await;
        }
        let Some(queue) = shared.topic(topic) else { return Ok(Vec::new()) };
        let length = request.visibility.unwrap_or(topic.visibility);
        let mut gathering = Gathering { shared, queue: &queue, held: Vec::new(), attempt: None };
        if let Some(attempt) = runs.attempt {
            let begun = Instant::now();
            if timeout(request.wait.max(PATIENCE), gathering.begin(attempt)).await.is_err() {
                return Ok(Vec::new());
            }
            if let Some(again) = gathering.repeat(attempt, length).await {
                return Ok(again);
            }
            request.wait = request.wait.saturating_sub(begun.elapsed());
        }
        let wanted = request.max.max(1);
        let max = if wanted == 1 { 1 } else { wanted.saturating_mul(LOOK_AHEAD) };
        let firsts = consume(shared, &queue, Consume { max, visibility: Some(GATHERING), ..request }).await?;
        gathering.held.extend(firsts.iter().map(|first| first.receipt));
        let (mut deliveries, mut bytes) = (Vec::<Delivery>::new(), 0usize);
        let mut firsts = firsts.into_iter();
        while deliveries.len() < wanted {
            let follower = match deliveries.last() {
                Some(last) => gathering.follower(last).await,
                None => None,
            };
            let Some(next) = follower.or_else(|| firsts.next()) else { break };
            bytes = bytes.saturating_add(next.record.size());
            if bytes > request.max_bytes && !deliveries.is_empty() {
                break;
            }
            deliveries.push(next);
        }
        gathering.keep(&mut deliveries, length, runs.attempt);
        Ok(deliveries)
    }
}

/// The leases of a running consume. Those that it does not keep go back when this is dropped.
struct Gathering<'a> {
    shared: &'a Arc<Shared>,
    queue: &'a Arc<TopicQueue>,
    held: Vec<Receipt>,
    /// The attempt that it has begun.
    attempt: Option<u64>,
}

impl Gathering<'_> {
    /// Waits until no other request with this name runs. Its client may have given up on it, unseen by the broker.
    async fn begin(&mut self, attempt: u64) {
        while let Err(mut running) = self.queue.with(|state| state.attempts.begin(attempt)) {
            let _step = step("repeat.wait");
            _ = running.changed().await;
        }
        self.attempt = Some(attempt);
    }

    /// Leases the next message of the key of `last`, if it can be delivered now.
    async fn follower(&mut self, last: &Delivery) -> Option<Delivery> {
        let key = Some(&last.record.key).filter(|key| !key.is_empty()).map(|key| partitioner::hash(key))?;
        let (partition, nonce) = (last.partition, rand::random());
        let offset = self.queue.with(|state| {
            let max_in_flight = state.topic.max_in_flight;
            state.change(partition, |queue| {
                queue.take_follower((key, last.receipt.offset), max_in_flight, nonce)
            })?
        })?;
        let receipt = Receipt { partition, offset, nonce };
        self.held.push(receipt);
        // A plain consume deals with a message that cannot be read.
        let record = self.read(receipt).await?;
        let deliveries = self.queue.with(|state| {
            let (is_ours, due) = state.read(&record.headers, self.shared);
            if !is_ours || due.is_some_and(|due| due.left(self.shared.clocks()) > 0) {
                return None;
            }
            state.change(partition, |queue| queue.deliver(offset, nonce, self.shared.now(), GATHERING))?.ok()
        })?;
        Some(Delivery { partition, record, receipt, deliveries })
    }

    async fn read(&self, receipt: Receipt) -> Option<Record> {
        let find = |reopen| self.shared.log(self.queue, receipt.partition, reopen);
        with_open_log(find, |log| log.read_async(receipt.offset)).await.ok()?.ok()
    }

    /// Returns what an earlier request with this name got, if it still holds all of that.
    async fn repeat(&mut self, attempt: u64, length: Duration) -> Option<Vec<Delivery>> {
        let now = self.shared.now();
        let leases = self.queue.with(|state| {
            let mut attempts = std::mem::take(&mut state.attempts);
            attempts.forget_old(now, |lease| {
                state.queue(lease.partition).is_some_and(|queue| !queue.is_leased(lease.offset, lease.nonce))
            });
            state.attempts = attempts;
            let (_, leases) = state.attempts.by_name.get(&attempt)?.clone();
            for (receipt, _) in &leases {
                state.change(receipt.partition, |queue| queue.expire(now));
                state.queue(receipt.partition)?.is_leased(receipt.offset, receipt.nonce).then_some(())?;
            }
            for (receipt, _) in &leases {
                state.change(receipt.partition, |queue| queue.note_repeat(receipt.offset));
            }
            Some(leases)
        })?;
        let mut again = Vec::new();
        for (receipt, deliveries) in leases {
            let record = self.read(receipt).await?;
            again.push(Delivery { partition: receipt.partition, record, receipt, deliveries });
        }
        self.keep(&mut again, length, None);
        Some(again)
    }

    /// Gives all leases their length at one instant. Leaves out those that have ended meanwhile.
    fn keep(&mut self, deliveries: &mut Vec<Delivery>, length: Duration, attempt: Option<u64>) {
        let (shared, now) = (self.shared, self.shared.now());
        self.held.retain(|held| deliveries.iter().all(|one| one.receipt != *held));
        self.queue.with(|state| {
            deliveries.retain(|&Delivery { receipt: Receipt { partition, offset, nonce }, .. }| {
                let renewed = state.change(partition, |queue| queue.renew_for(offset, nonce, now, length));
                renewed == Some(Ok(()))
            });
            if let Some(attempt) = attempt.filter(|_| !deliveries.is_empty()) {
                state.attempts.note(attempt, now, deliveries);
            }
            state.arm(self.queue.id, shared, now);
        });
    }
}

impl Drop for Gathering<'_> {
    fn drop(&mut self) {
        if !self.held.is_empty() {
            self.queue.with(|state| state.undeliver(&self.held, self.shared.now()));
            self.shared.assign(self.queue);
        }
        if let Some(attempt) = self.attempt {
            self.queue.with(|state| state.attempts.running.remove(&attempt));
        }
    }
}

#[cfg(test)]
mod tests {
    use narad_core::{format::Offset, identity::PartitionId};

    use super::*;

    #[test]
    fn an_attempt_is_forgotten_with_its_leases_or_its_time_and_a_later_one_of_its_name_stays() {
        let (mut attempts, seconds) = (Attempts::default(), Duration::from_secs);
        for (nonce, name) in (0..).zip([7, 8, 9, 7]) {
            let lease = Receipt { partition: PartitionId(0), offset: Offset::ZERO, nonce };
            attempts.by_name.insert(name, (seconds(nonce), vec![(lease, 1)]));
            attempts.by_age.push_back((seconds(nonce), name));
        }
        let mut known_at = |now| {
            attempts.forget_old(now, |lease| lease.nonce < 2);
            ([7, 8, 9].map(|name| attempts.by_name.contains_key(&name)), attempts.by_age.len())
        };

        assert_eq!(known_at(seconds(3)), ([true, false, true], 2));
        assert_eq!(known_at(seconds(2) + ATTEMPT_KEPT), ([true, false, false], 1));
    }
}
