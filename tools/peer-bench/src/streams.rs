//! Many writers that commit single records, each time to another of many streams.

use std::{
    path::Path,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use narad_core::{
    format::Batch,
    log::{Journal, JournalOptions, Log, LogOptions},
    runtime::Runtime,
};
use raft_engine::LogBatch;

use crate::{median::Median, raft};

const WRITERS: usize = 50;
const STREAMS: usize = 2000;
const RECORD: [u8; 256] = [0x5A; 256];

/// Commits a record to a stream, and returns when it is durable. Its arguments are the stream and the record's number in it.
type Commit<'a> = &'a (dyn Fn(usize, u64) + Sync);

/// Opens a store in an empty directory, returns its [`rate`], and closes it.
type Peer = fn(&Path, Duration) -> f64;

/// Prints the row. One store is open at a time, so that none pays for what another does in the background.
pub fn compare(dir: &Path, rounds: usize, duration: Duration) {
    let peers: [Peer; 4] = [journal, one_log, raft_engine, fjall];
    let round = |round: usize| {
        let mut rates = [0.0; 4];
        // A turn can pay for the files that the one before it deleted, so the order changes.
        let mut order: Vec<_> = peers.iter().zip(&mut rates).collect();
        order.rotate_left(round % peers.len());
        if round % 2 == 1 {
            order.reverse();
        }
        for (peer, rate) in order {
            *rate = peer(tempfile::tempdir_in(dir).expect("a directory").path(), duration);
        }
        rates
    };
    let rates: Vec<_> = (0..rounds).map(round).collect();
    let rate = Median::of(rates.iter().map(|rates| rates[0])).value;
    let [one_log, raft_engine, fjall] =
        [1, 2, 3].map(|peer| Median::of(rates.iter().map(|rates| rates[0] / rates[peer])));
    println!(
        "| {WRITERS} threads on {STREAMS} logs with a journal, 1 of 256 B a commit | {rate:.0} commits a second \
         | {one_log} of one log, {raft_engine} of raft-engine, {fjall} of fjall | `streams` |"
    );
}

/// Returns the commits per second. Each writer has its own streams, and each stream has a record before the clock starts.
fn rate(commit: Commit<'_>, duration: Duration) -> f64 {
    let own = |writer| (writer..STREAMS).step_by(WRITERS);
    writers(|writer| own(writer).for_each(|stream| commit(stream, 1)));
    let began = Instant::now();
    let commits = writers(|writer| {
        let turns = (2..).flat_map(|number| own(writer).map(move |stream| (stream, number)));
        turns.take_while(|_| began.elapsed() < duration).fold(0, |commits, (stream, number)| {
            commit(stream, number);
            commits + 1
        })
    });
    f64::from(commits.iter().sum::<u32>()) / began.elapsed().as_secs_f64()
}

/// Runs `work` in the thread of each writer.
fn writers<T: Send>(work: impl Fn(usize) -> T + Sync) -> Vec<T> {
    let work = &work;
    thread::scope(|scope| {
        let running: Vec<_> = (0..WRITERS).map(|writer| scope.spawn(move || work(writer))).collect();
        running.into_iter().map(|thread| thread.join().expect("no writer panics")).collect()
    })
}

fn open(runtime: &Runtime, dir: &Path, name: &str, journal: Option<Journal>) -> Log {
    let mut options = LogOptions::new(name, Arc::new(narad_codecs::None));
    options.journal = journal;
    Log::open(runtime, &dir.join(name), options).expect("narad opens")
}

fn commit(log: &Log) {
    let batch: Batch = [("", &RECORD[..])].into_iter().collect();
    log.commit(batch).expect("narad commits");
}

fn journal(dir: &Path, duration: Duration) -> f64 {
    let runtime = Runtime::default();
    let journal = Journal::open(&runtime, &dir.join("journal"), JournalOptions::default());
    let journal = journal.expect("the journal opens");
    let logs = writers(|writer| {
        let open = |stream| open(&runtime, dir, &format!("stream-{stream}"), Some(journal.clone()));
        Vec::from_iter((writer..STREAMS).step_by(WRITERS).map(open))
    });
    let rate = rate(&|stream, _| commit(&logs[stream % WRITERS][stream / WRITERS]), duration);
    writers(|writer| logs[writer].iter().for_each(|log| log.close().expect("narad closes")));
    journal.close().expect("the journal closes");
    rate
}

/// All streams share a log without a journal.
fn one_log(dir: &Path, duration: Duration) -> f64 {
    let log = open(&Runtime::default(), dir, "all", None);
    rate(&|_, _| commit(&log), duration)
}

/// Each stream is a Raft group.
fn raft_engine(dir: &Path, duration: Duration) -> f64 {
    let engine = raft::engine(dir);
    let commit = |stream: usize, number: u64| {
        let mut batch = LogBatch::default();
        let entries = [raft::entry(number, &RECORD[8..])];
        batch.add_entries::<raft::Indexed>(stream as u64 + 1, &entries).expect("raft-engine takes the entry");
        engine.write(&mut batch, true).expect("raft-engine writes");
    };
    rate(&commit, duration)
}

/// Each stream is a prefix in one keyspace.
fn fjall(dir: &Path, duration: Duration) -> f64 {
    let database = fjall::Database::builder(dir).open().expect("fjall opens");
    let keyspace =
        database.keyspace("streams", fjall::KeyspaceCreateOptions::default).expect("fjall has a keyspace");
    let commit = |stream: usize, number: u64| {
        let mut batch = database.batch().durability(Some(fjall::PersistMode::SyncData));
        batch.insert(&keyspace, [(stream as u64).to_be_bytes(), number.to_be_bytes()].concat(), &RECORD[..]);
        batch.commit().expect("fjall commits");
    };
    rate(&commit, duration)
}
