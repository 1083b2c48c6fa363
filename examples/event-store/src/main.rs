//! An event store: each customer has a stream, and the balance is the sum of its events. Threads transfer money at once,
//! and no account is overdrawn. Then one customer is erased from the history.
//!
//! The streams share a journal. So they share its fsyncs, and a transfer is one commit to two of them.
//!
//! `cargo run -p event-store [DIRECTORY]`

use std::{env, error::Error, path::PathBuf, sync::Arc, thread};

use narad_core::{
    format::{Batch, Offset, Record},
    log::{Journal, JournalOptions, Log, LogOptions},
    runtime::Runtime,
};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

fn event(amount: i64) -> Batch {
    Batch::of(b"", amount.to_string().as_bytes())
}

fn amount_of(event: &Record) -> Result<i64> {
    Ok(str::from_utf8(&event.payload)?.parse()?)
}

/// A customer's balance after the events below `next`.
struct Account {
    stream: Log,
    balance: i64,
    next: Offset,
}

impl Account {
    fn new(stream: &Log) -> Self {
        Self { stream: stream.clone(), balance: 0, next: stream.oldest_offset() }
    }

    /// Applies the events that have been committed since the last call, and returns the balance.
    fn catch_up(&mut self) -> Result<i64> {
        for event in self.stream.records(self.next) {
            let event = event?;
            self.balance += amount_of(&event)?;
            self.next = event.offset.saturating_add(1);
        }
        Ok(self.balance)
    }

    /// Moves `amount` to the stream `to`. Returns false if that would overdraw this account.
    fn transfer(&mut self, journal: &Journal, to: &Log, amount: i64) -> Result<bool> {
        while self.catch_up()? >= amount {
            // Both events are stored or neither, and only if this stream got no event after the check.
            let parts = [(&self.stream, Some(self.next), event(-amount)), (to, None, event(amount))];
            match journal.commit_at(parts) {
                Err(narad_core::Error::Conflict { .. }) => {}
                outcome => return Ok(outcome.map(|_| true)?),
            }
        }
        Ok(false)
    }
}

/// Transfers 10 at a time until the account of `from` is empty. Returns the sum.
fn transfer_all(journal: &Journal, from: &Log, to: &Log) -> Result<i64> {
    let mut account = Account::new(from);
    let mut moved = 0;
    while account.transfer(journal, to, 10)? {
        moved += 10;
    }
    Ok(moved)
}

/// Sees each event from `from` on as it is committed, until `total` has arrived. Returns their number.
#[tokio::main(flavor = "current_thread")]
async fn watch(stream: &Log, from: Offset, mut total: i64) -> Result<u64> {
    let mut events = stream.follow(from);
    let mut seen = 0;
    while total > 0 {
        total -= amount_of(&events.recv().await.ok_or("the stream is closed")??)?;
        seen += 1;
    }
    Ok(seen)
}

/// Removes all events of a stream from its files, and their copies from the journal.
fn erase(journal: &Journal, stream: &Log) -> Result<()> {
    stream.trim(stream.high_watermark())?;
    Ok(journal.checkpoint()?)
}

fn main() -> Result<()> {
    let dir = env::args_os().nth(1).map_or_else(|| env::temp_dir().join("event-store"), PathBuf::from);
    let runtime = Runtime::default();
    let journal = Journal::open(&runtime, &dir.join("journal"), JournalOptions::default())?;
    let open = |customer: &str| {
        let mut options = LogOptions::new(customer, Arc::new(narad_codecs::Zstd::default()));
        options.journal = Some(journal.clone());
        Log::open(&runtime, &dir.join(customer), options)
    };
    let payer = open("customer-1")?;
    let payee = open("customer-2")?;
    payer.commit(event(500))?;
    let total = Account::new(&payer).catch_up()?;
    let before = Account::new(&payee).catch_up()?;

    let from = payee.high_watermark();
    let moved = thread::scope(|scope| {
        let threads = [(); 4].map(|()| scope.spawn(|| transfer_all(&journal, &payer, &payee)));
        println!("a follower has seen {} transfers", watch(&payee, from, total)?);
        threads.into_iter().map(|thread| thread.join().map_err(|_| "a thread panicked")?).sum::<Result<i64>>()
    })?;
    println!("four threads have transferred {moved}");
    assert_eq!(moved, total);

    erase(&journal, &payer)?;
    println!("the events of customer-1 are erased");
    assert_eq!(payer.records(payer.oldest_offset()).count(), 0);
    assert_eq!(Account::new(&payee).catch_up()?, before + moved);

    payer.close()?;
    payee.close()?;
    Ok(journal.close()?)
}
