//! How long this node has seen each transaction open, on the monotonic clock.
//!
//! The stored start of a transaction is a wall time. Once that clock is set back, or behind that of another node, the
//! start says too little. An age here is never above the true one, so it ends no transaction early.

use std::{collections::HashMap, time::Duration};

use narad_broker::Transaction;

#[derive(Default)]
pub(super) struct Ages {
    /// When each transaction was first noted, by producer id and number.
    first_seen: HashMap<(u64, u64), Duration>,
    now: Duration,
}

fn key(transaction: &Transaction) -> (u64, u64) {
    (transaction.producer, transaction.number)
}

impl Ages {
    /// Notes the transactions that are open at the monotonic time `now`, and forgets all others.
    pub(super) fn note(&mut self, open: &[Transaction], now: Duration) {
        let mut first_seen = HashMap::new();
        for transaction in open {
            let key = key(transaction);
            first_seen.insert(key, self.first_seen.get(&key).copied().unwrap_or(now));
        }
        *self = Self { first_seen, now };
    }

    /// Returns the age of a transaction at the last [`note`](Self::note), or zero if that did not have it.
    pub(super) fn of(&self, transaction: &Transaction) -> Duration {
        self.first_seen.get(&key(transaction)).map_or(Duration::ZERO, |first| self.now.saturating_sub(*first))
    }
}
