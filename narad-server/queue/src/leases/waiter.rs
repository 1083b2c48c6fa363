//! A consumer's place in line and the leases it holds. Dropping it at any moment gives up the place and returns the
//! leases, which go to the next consumer.

use std::sync::Arc;

use narad_core::{Error, identity::PartitionId};
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

use super::{
    opening::Opening,
    receipt::Grants,
    shared::Shared,
    topic::TopicQueue,
    waiters::{Ticket, Waiting},
};

/// A consumer's place in line.
#[derive(Debug)]
pub(super) struct Waiter {
    shared: Arc<Shared>,
    queue: Arc<TopicQueue>,
    partition: Option<PartitionId>,
    pub(super) max: usize,
    ticket: Ticket,
    signal: Arc<Notify>,
    /// True on an ordered topic: see [`State::readers`](super::topic::State::readers).
    is_reader: bool,
    /// Leases picked up and not yet delivered.
    pub(super) held: Grants,
}

impl Waiter {
    /// Takes the last place in line.
    pub(super) fn join_line(
        shared: &Arc<Shared>,
        queue: &Arc<TopicQueue>,
        partition: Option<PartitionId>,
        max: usize,
    ) -> Self {
        let (ticket, is_reader) = queue.with(|state| (state.waiters.ticket(), state.topic.ordered));
        let (shared, queue) = (Arc::clone(shared), Arc::clone(queue));
        let (signal, held) = (Arc::default(), Grants::new());
        let waiter = Self { shared, queue, partition, max, ticket, signal, is_reader, held };
        waiter.join();
        waiter
    }

    /// Joins the line again at the original place.
    pub(super) fn join(&self) {
        let waiter = Waiting { max: self.max, signal: Arc::clone(&self.signal) };
        self.queue.with(|state| state.waiters.join(self.partition, self.ticket, waiter));
    }

    /// Waits until records are assigned, until the time `until`, or until the topic is deleted or the server closes.
    pub(super) async fn wait(&self, until: Instant) {
        loop {
            let over = self.queue.with(|state| state.deleted || state.waiters.is_served(self.ticket));
            if over || self.shared.is_closed() {
                return;
            }
            tokio::select! {
                biased;
                () = self.signal.notified() => {}
                () = sleep_until(until) => return,
            }
        }
    }

    /// Waits until records are assigned, until all `opens` have ended, or until the time `until`. Returns the error if
    /// a partition could not be opened.
    pub(super) async fn wait_for_opens(&self, opens: &[Opening], until: Instant) -> Option<Error> {
        let ended = async {
            let mut failure = None;
            for open in opens {
                failure = open.clone().ended().await.err().or(failure);
            }
            failure
        };
        tokio::select! {
            biased;
            failure = ended => failure,
            () = self.wait(until) => None,
        }
    }

    /// Returns true if it has no records yet, and another consumer is reading a partition that may have some.
    pub(super) fn is_behind_reader(&self) -> bool {
        self.is_reader
            && !self.shared.is_closed()
            && self.queue.with(|state| {
                let is_read = state.readers.keys().any(|&read| self.partition.is_none_or(|own| own == read));
                is_read && !state.deleted && !state.waiters.is_served(self.ticket)
            })
    }

    /// Leaves the line and takes the records assigned so far.
    pub(super) fn pick_up(&mut self) {
        let grants = self.queue.with(|state| state.waiters.leave(self.partition, self.ticket));
        self.held.extend(grants);
    }

    /// Gives all held records back. Other consumers can read now.
    pub(super) fn give_back(&mut self) {
        let held = std::mem::take(&mut self.held);
        if held.is_empty() && !self.is_reader {
            return;
        }
        let has_read = self.queue.with(|state| {
            state.undeliver(&held, self.shared.now());
            let has_read = state.stop_reading(self.ticket);
            if has_read {
                // Under the same lock, or the next consumer could find neither a reader nor a record.
                state.assign(&self.shared, self.shared.now());
            }
            has_read
        });
        if !held.is_empty() || has_read {
            self.shared.assign(&self.queue);
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.pick_up();
        self.give_back();
    }
}
