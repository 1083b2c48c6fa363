//! Compares the durable appends per second of embedded logs; see README.md.

mod bare_log;
mod median;
mod peers;
mod raft;
mod streams;

use std::{
    num::NonZero,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use median::Median;
use peers::{Append, Peer, bare, fjall, narad, okaywal, raw};

const DEFAULT_ROUNDS: usize = 9;
/// The speed of a shared machine changes within a second, so the logs take several short turns in a round.
const TURNS: usize = 4;
const TURN: Duration = Duration::from_millis(50);
/// A pause before each job, so that deleting the last job's files does not change its speed.
const REST: Duration = Duration::from_secs(10);

/// Appending threads, records in an append, bytes in a record.
const JOBS: &[(usize, usize, usize)] =
    &[(1, 1, 256), (1, 64, 256), (1, 1000, 256), (1, 1000, 1024), (16, 1, 256)];

/// One row of the table.
struct Job<'a> {
    dir: &'a Path,
    rounds: usize,
    threads: usize,
    batch: Vec<Vec<u8>>,
}

fn main() {
    let dir = std::env::args_os().nth(1).expect("the directory to measure in, as the first argument");
    let rounds = std::env::args().nth(2).map(|text| text.parse().expect("a number of rounds above 0"));
    let rounds = rounds.map_or(DEFAULT_ROUNDS, NonZero::get);
    println!("| what | result | compared with | job |\n| --- | --- | --- | --- |");
    let part = std::env::args().nth(3);
    if part.as_deref() == Some("streams") {
        let seconds = std::env::args().nth(4).map_or(2, |text| text.parse().expect("a number of seconds"));
        return streams::compare(Path::new(&dir), rounds, Duration::from_secs(seconds));
    }
    let is_chosen = |name: &str| part.as_ref().is_none_or(|part| part == name);
    for &(threads, records, bytes) in JOBS {
        if !is_chosen(&format!("{threads}x{records}x{bytes}")) {
            continue;
        }
        thread::sleep(REST);
        let dir = tempfile::tempdir_in(&dir).expect("a directory of its own");
        let job = Job { dir: dir.path(), rounds, threads, batch: vec![vec![0x5A; bytes]; records] };
        let raw = job.against(raw);
        // The cost of growing a file changes within seconds, so `bare` must run in the same rounds as Narad.
        let rates = job.compare([narad, bare, okaywal]);
        let rate = Median::of(rates.iter().map(|[narad, ..]| *narad)).value;
        let okaywal = Median::of(rates.iter().map(|[narad, _, okaywal]| narad / okaywal));
        let bare = Median::of(rates.iter().map(|[_, bare, okaywal]| bare / okaywal));
        // fjall is the last, because it deletes files, and that changes the speed of later writes.
        let fjall = job.against(fjall);
        let writers = if threads > 1 { format!("{threads} threads on one log, ") } else { String::new() };
        println!(
            "| {writers}{records} of {bytes} B a commit | {rate:.0} commits a second \
             | {okaywal} of okaywal, {fjall} of fjall, {raw} of raw overwrites; bare: {bare} of okaywal | `peers` |"
        );
    }
    for entries in [1, 64].into_iter().filter(|_| is_chosen("raft")) {
        thread::sleep(REST);
        let dir = tempfile::tempdir_in(&dir).expect("a directory of its own");
        Job { dir: dir.path(), rounds, threads: 1, batch: vec![vec![0x5A; 256]; entries] }.raft();
    }
}

impl Job<'_> {
    /// Returns the ratio of Narad's rate to that of `peer`.
    fn against(&self, peer: Peer) -> Median {
        Median::of(self.compare([narad, peer]).iter().map(|[own, other]| own / other))
    }

    /// Prints the rows that compare Raft logs.
    fn raft(&self) {
        let dir = || tempfile::tempdir_in(self.dir).expect("a directory").keep();
        let logs = [raft::narad(&dir()), raft::raft_engine(&dir())];
        let appends =
            logs.clone().map(|log| Box::new(move |entries: &[Vec<u8>]| log.append(entries)) as Append);
        let entries = self.batch.len();
        let print = |what: &str, unit: &str, rates: Vec<[f64; 2]>| {
            let rate = Median::of(rates.iter().map(|[narad, _]| *narad)).value;
            let ratio = Median::of(rates.iter().map(|[narad, other]| narad / other));
            println!("| a Raft log, {what} | {rate:.0} {unit} a second | {ratio} of raft-engine | `peers` |");
        };
        let _warm_up = self.round(&appends);
        let rates = (0..self.rounds).map(|_| self.round(&appends)).collect();
        print(&format!("{entries} of 256 B an append"), "appends", rates);
        let rates = (0..self.rounds).map(|_| logs.each_ref().map(|log| raft::read_back(&**log))).collect();
        print("reading those back", "entries", rates);
    }

    /// Returns the rates of each round.
    fn compare<const N: usize>(&self, peers: [Peer; N]) -> Vec<[f64; N]> {
        let logs = peers.map(|open| open(&tempfile::tempdir_in(self.dir).expect("a directory").keep()));
        let _warm_up = self.round(&logs);
        (0..self.rounds).map(|_| self.round(&logs)).collect()
    }

    /// Returns the appends per second of each log.
    fn round<const N: usize>(&self, logs: &[Append; N]) -> [f64; N] {
        let mut totals = [(0, Duration::ZERO); N];
        let mut order: Vec<_> = logs.iter().zip(&mut totals).collect();
        for _ in 0..TURNS {
            // Three logs alternate between ACB and ABC, so that none always follows the same one.
            order[1..].reverse();
            for (log, (appends, time)) in &mut order {
                let began = Instant::now();
                *appends += self.turn(log, began + TURN);
                *time += began.elapsed();
            }
        }
        totals.map(|(appends, time)| f64::from(appends) / time.as_secs_f64())
    }

    /// Returns the number of appends of all threads.
    fn turn(&self, append: &Append, until: Instant) -> u32 {
        let repeat = || {
            let mut appends = 0;
            while Instant::now() < until {
                append(&self.batch);
                appends += 1;
            }
            appends
        };
        thread::scope(|scope| {
            let running: Vec<_> = (0..self.threads).map(|_| scope.spawn(repeat)).collect();
            running.into_iter().map(|thread| thread.join().expect("no append panics")).sum()
        })
    }
}
