//! The line of a topic's consumers: first come, first served. Consumers of one partition have their own line. A record
//! goes to the consumer that came first in either line.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use foldhash::HashMap;
use narad_core::identity::PartitionId;
use tokio::sync::Notify;

use super::receipt::Grants;

/// A place in line; lower numbers came first.
pub(super) type Ticket = u64;

/// A consumer in line.
#[derive(Debug)]
pub(super) struct Waiting {
    /// Most records it takes.
    pub(super) max: usize,
    /// Signalled when the consumer was served, or when it should check why it was not.
    pub(super) signal: Arc<Notify>,
}

/// The first consumer of a line. The one that came first sorts first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Head {
    pub(super) ticket: Ticket,
    pub(super) partition: Option<PartitionId>,
    /// Most records it takes.
    pub(super) max: usize,
}

/// All waiting consumers of a topic, and the leases assigned to them but not yet picked up.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    next_ticket: Ticket,
    /// One line for each partition; `None` is the line of consumers that accept any partition.
    lines: BTreeMap<Option<PartitionId>, BTreeMap<Ticket, Waiting>>,
    served: HashMap<Ticket, Grants>,
}

impl Waiters {
    /// Returns a ticket for the end of the line.
    pub(super) fn ticket(&mut self) -> Ticket {
        self.next_ticket += 1;
        self.next_ticket
    }

    /// Takes the place of `ticket`, which may be new or from an earlier wait.
    pub(super) fn join(&mut self, partition: Option<PartitionId>, ticket: Ticket, waiter: Waiting) {
        self.lines.entry(partition).or_default().insert(ticket, waiter);
    }

    /// Returns true if no consumer is in line.
    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Returns the first consumer of each line that can take records of `partitions`.
    pub(super) fn heads(&self, partitions: &BTreeSet<PartitionId>) -> Vec<Head> {
        // Either can have hundreds of entries, so go through the shorter one.
        if partitions.len() < self.lines.len() {
            partitions.iter().copied().map(Some).chain([None]).filter_map(|line| self.head(line)).collect()
        } else {
            let lines = self.lines.keys().filter(|line| line.is_none_or(|one| partitions.contains(&one)));
            lines.filter_map(|&line| self.head(line)).collect()
        }
    }

    pub(super) fn head(&self, partition: Option<PartitionId>) -> Option<Head> {
        let (&ticket, waiter) = self.lines.get(&partition)?.first_key_value()?;
        Some(Head { ticket, partition, max: waiter.max })
    }

    /// Assigns `grants` to the first consumer of a line, removes it from the line and wakes it.
    pub(super) fn serve(&mut self, partition: Option<PartitionId>, ticket: Ticket, grants: Grants) {
        if let Some(waiter) = self.remove(partition, ticket) {
            self.served.insert(ticket, grants);
            waiter.signal.notify_one();
        }
    }

    /// Returns true if records are assigned to `ticket`.
    pub(super) fn is_served(&self, ticket: Ticket) -> bool {
        self.served.contains_key(&ticket)
    }

    /// Leaves the line and returns the assigned records.
    pub(super) fn leave(&mut self, partition: Option<PartitionId>, ticket: Ticket) -> Grants {
        self.remove(partition, ticket);
        self.served.remove(&ticket).unwrap_or_default()
    }

    /// Wakes all waiting consumers so that they check again.
    pub(super) fn signal_all(&self) {
        for waiter in self.lines.values().flat_map(BTreeMap::values) {
            waiter.signal.notify_one();
        }
    }

    fn remove(&mut self, partition: Option<PartitionId>, ticket: Ticket) -> Option<Waiting> {
        let line = self.lines.get_mut(&partition)?;
        let waiter = line.remove(&ticket);
        if line.is_empty() {
            self.lines.remove(&partition);
        }
        waiter
    }
}
