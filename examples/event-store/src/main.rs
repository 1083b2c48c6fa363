//! An event store: each account is the sum of its events. Threads withdraw at once, and no account is overdrawn. Then
//! one customer is erased from the history.
//!
//! `cargo run -p event-store [DIRECTORY]`

use std::{collections::BTreeMap, env, error::Error, path::PathBuf, sync::Arc, thread};

use narad_compaction::ByKey;
use narad_core::{
    format::{Batch, Offset},
    log::{Log, LogOptions},
    runtime::Runtime,
};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// The balances after the events below `next`.
struct Accounts {
    log: Log,
    balances: BTreeMap<String, i64>,
    next: Offset,
}

impl Accounts {
    fn new(log: &Log) -> Self {
        Self { log: log.clone(), balances: BTreeMap::new(), next: log.oldest_offset() }
    }

    /// Applies the events that have been committed since the last call.
    fn catch_up(&mut self) -> Result<()> {
        for event in self.log.records(self.next) {
            let event = event?;
            let customer = str::from_utf8(&event.key)?;
            if event.null_payload {
                self.balances.remove(customer);
            } else {
                let amount: i64 = str::from_utf8(&event.payload)?.parse()?;
                *self.balances.entry(customer.to_owned()).or_default() += amount;
            }
            self.next = event.offset.saturating_add(1);
        }
        Ok(())
    }

    /// Adds `amount` to an account. Returns false if that would overdraw it.
    fn book(&mut self, customer: &str, amount: i64) -> Result<bool> {
        loop {
            self.catch_up()?;
            if self.balances.get(customer).unwrap_or(&0) + amount < 0 {
                return Ok(false);
            }
            // The event is stored only if no other one came after those that the check has seen.
            match self.log.commit_at(self.next, Batch::of(customer.as_bytes(), amount.to_string().as_bytes()))
            {
                Err(narad_core::Error::Conflict { .. }) => {}
                outcome => return Ok(outcome.map(|_| true)?),
            }
        }
    }
}

/// Commits a tombstone, and removes the customer's events from the files. The tombstone stays for a day.
fn erase(log: &Log, customer: &str) -> Result<u64> {
    let mut batch = Batch::new();
    batch.push_tombstone(customer.as_bytes());
    log.commit(batch)?;
    let done = log.compact_all()?;
    if done.damaged_segments > 0 {
        return Err("the copies of damaged segments may still have the events".into());
    }
    Ok(done.removed_records)
}

/// Takes 10 at a time from an account until it is empty. Returns the sum.
fn withdraw_all(log: &Log, customer: &str) -> Result<i64> {
    let mut accounts = Accounts::new(log);
    let mut taken = 0;
    while accounts.book(customer, -10)? {
        taken += 10;
    }
    Ok(taken)
}

/// Sees each event from `from` on as it is committed, until `total` has been withdrawn. Returns their number.
#[tokio::main(flavor = "current_thread")]
async fn watch(log: &Log, from: Offset, mut total: i64) -> Result<u64> {
    let (mut events, mut seen) = (log.follow(from), 0);
    while total > 0 {
        let event = events.recv().await.ok_or("the log is closed")??;
        total += str::from_utf8(&event.payload)?.parse::<i64>()?;
        seen += 1;
    }
    Ok(seen)
}

fn main() -> Result<()> {
    let dir = env::args_os().nth(1).map_or_else(|| env::temp_dir().join("event-store"), PathBuf::from);
    let mut options = LogOptions::new("accounts", Arc::new(narad_codecs::Zstd::default()));
    // This policy keeps every event until a tombstone deletes its key. `ByKey::latest()` would keep only the last one.
    options.compaction = Some(Arc::new(ByKey::tombstones()));
    let log = Log::open(&Runtime::default(), &dir, options)?;
    Accounts::new(&log).book("customer-1", 500)?;
    Accounts::new(&log).book("customer-2", 70)?;

    let from = log.high_watermark();
    let taken = thread::scope(|scope| {
        let threads = [(); 4].map(|()| scope.spawn(|| withdraw_all(&log, "customer-1")));
        println!("a follower has seen {} withdrawals", watch(&log, from, 500)?);
        threads.into_iter().map(|thread| thread.join().map_err(|_| "a thread panicked")?).sum::<Result<i64>>()
    })?;
    println!("four threads have withdrawn {taken}");
    assert_eq!(taken, 500);

    println!("{} events of customer-1 are erased", erase(&log, "customer-1")?);
    let events = log.records(log.oldest_offset()).collect::<narad_core::Result<Vec<_>>>()?;
    assert!(events.iter().all(|event| event.key == "customer-2" || event.null_payload));
    assert!(events.iter().any(|event| event.key == "customer-2"));
    Ok(log.close()?)
}
