//! Measures the appends per second of embedded logs at the same durability, and compares them with a raw loop on the
//! same file system; see README.md.

mod bare_log;
mod peers;

use std::{
    fs::File,
    num::NonZero,
    os::unix::fs::FileExt,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use peers::{Append, PEERS};

const DEFAULT_ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_millis(700);
/// The size of the file that the raw loop overwrites, in bytes.
const RAW_BYTES: usize = 64 << 20;

/// Appending threads, records in an append, bytes in a record.
const JOBS: &[(usize, usize, usize)] =
    &[(1, 1, 256), (1, 64, 256), (1, 1000, 256), (1, 1000, 1024), (16, 1, 256)];

fn main() {
    let dir = std::env::args_os().nth(1).expect("the directory to measure in, as the first argument");
    let rounds = std::env::args().nth(2).map(|text| text.parse().expect("a number of rounds above 0"));
    let rounds = rounds.map_or(DEFAULT_ROUNDS, NonZero::get);
    let root = tempfile::tempdir_in(dir).expect("a directory of its own");
    let raw = RawLoop::new(&root.path().join("raw"));
    println!("| what | result | compared with | job |\n| --- | --- | --- | --- |");
    for &(threads, records, bytes) in JOBS {
        let batch = vec![vec![0x5A; bytes]; records];
        let dirs = PEERS.iter().map(|(name, open)| {
            let dir = tempfile::tempdir_in(root.path()).expect(name);
            let append = open(dir.path());
            (dir, append)
        });
        let logs: Vec<_> = dirs.collect();
        let mut rates = vec![Vec::new(); logs.len()];
        let mut raw_rates = Vec::new();
        for _ in 0..rounds {
            for ((_, append), rates) in logs.iter().zip(&mut rates) {
                let limit = raw.run(records * bytes);
                raw_rates.push(limit);
                let rate = rate_of(threads, append, &batch);
                rates.push((rate, rate / limit));
            }
        }
        let mut medians = PEERS.iter().zip(rates).map(|((name, _), rates)| {
            let (rate, ratio): (Vec<_>, Vec<_>) = rates.into_iter().unzip();
            (name, median(rate), median(ratio))
        });
        let (_, rate, ratio) = medians.next().expect("narad is the first peer");
        let peers: Vec<_> =
            medians.map(|(name, rate, ratio)| format!("{name} {ratio:.2} ({rate:.0})")).collect();
        let writers = if threads > 1 { format!("{threads} threads on one log, ") } else { String::new() };
        println!(
            "| {writers}{records} of {bytes} B a commit | {rate:.0} commits a second \
             | {ratio:.2} of raw overwrites ({:.0}); {} | `peers` |",
            median(raw_rates),
            peers.join(", ")
        );
    }
}

/// `pwrite` and `fdatasync` over existing blocks.
struct RawLoop {
    file: File,
    bytes: Vec<u8>,
}

impl RawLoop {
    fn new(path: &Path) -> Self {
        let file = File::create_new(path).expect("the raw loop's file");
        let bytes = vec![0xA5; RAW_BYTES];
        file.write_all_at(&bytes, 0).and_then(|()| file.sync_all()).expect("the raw loop's blocks");
        Self { file, bytes }
    }

    fn run(&self, bytes: usize) -> f64 {
        let mut at = 0;
        rate(|| {
            if at + bytes > RAW_BYTES {
                at = 0;
            }
            self.file.write_all_at(&self.bytes[..bytes], at as u64).expect("the raw loop writes");
            self.file.sync_data().expect("the raw loop syncs");
            at += bytes;
        })
    }
}

/// Returns the combined rate of `threads` threads.
fn rate_of(threads: usize, append: &Append, batch: &[Vec<u8>]) -> f64 {
    thread::scope(|scope| {
        let running: Vec<_> = (0..threads).map(|_| scope.spawn(|| rate(|| append(batch)))).collect();
        running.into_iter().map(|thread| thread.join().expect("no append panics")).sum()
    })
}

/// Returns how often `once` runs per second.
fn rate(mut once: impl FnMut()) -> f64 {
    let (began, mut count) = (Instant::now(), 0u32);
    while began.elapsed() < ROUND {
        once();
        count += 1;
    }
    f64::from(count) / began.elapsed().as_secs_f64()
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
