//! Measures compaction with the policy `latest` and payloads of 256 bytes.
//!
//! `cargo bench -p narad-core --bench compact`; `-- pass`, `-- beside`, `-- steady` and `-- few-keys` run only one part.
//! `BENCH_DIR` names a directory on the file system to measure. `few-keys` needs 30 GB there.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::disallowed_methods,
    missing_docs,
    reason = "a benchmark"
)]

mod support;

use std::{fs, path::Path, sync::Arc, time::Instant};

use narad_codecs::None as NoCodec;
use narad_compaction::ByKey;
use narad_core::{
    format::{Batch, Offset},
    log::{Log, LogOptions},
    runtime::Runtime,
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use support::{Comparison, bench_dir};

const ROUNDS: usize = 5;
const PAYLOAD: [u8; 256] = [7; 256];
/// So many records take about 1 GiB.
const GIB: usize = 3_800_000;

fn main() {
    if support::only_compiled() {
        return;
    }
    type Part = fn(&Path);
    let parts: [(&str, Part); 4] =
        [("pass", pass), ("beside", commits_beside), ("steady", steady_load), ("few-keys", few_keys)];
    let asked: Vec<String> = std::env::args().skip(1).filter(|argument| !argument.starts_with('-')).collect();
    for (name, part) in parts {
        if asked.is_empty() || asked.iter().any(|asked| asked == name) {
            part(bench_dir().path());
        }
    }
}

/// Compares a pass with reading the log, and its result with a new log of the same records.
fn pass(root: &Path) {
    let mut time = Comparison::new("a pass over 1 GiB with 100,000 keys", "reading it");
    let mut size = Comparison::new("the log after that pass", "a new log");
    for round in 0..ROUNDS {
        let dir = root.join(round.to_string());
        let log = open(&dir.join("old"));
        fill(&log, GIB, 100_000, 0);
        let reading = millis(|| assert_eq!(log.records(Offset::ZERO).map(Result::unwrap).count(), GIB));
        time.add(millis(|| _ = log.compact_all().unwrap()), reading);

        let new = open(&dir.join("new"));
        let left: Vec<_> = log.records(Offset::ZERO).map(Result::unwrap).collect();
        for records in left.chunks(1000) {
            new.commit(records.iter().map(|record| (&record.key, &record.payload)).collect()).unwrap();
        }
        size.add(closed_size(&log).1 as f64, closed_size(&new).1 as f64);
        fs::remove_dir_all(&dir).unwrap();
    }
    time.print("ms", 3.0);
    size.print("bytes", 1.15);
}

/// Compares the 99th percentile of commits during a pass of their log with that of as many before it.
fn commits_beside(root: &Path) {
    let mut comparison = Comparison::new("p99 of a commit during a pass", "without");
    for round in 0..ROUNDS {
        let dir = root.join(round.to_string());
        let log = open(&dir);
        fill(&log, GIB, 100_000, 0);
        rustix::fs::sync();
        let start = Instant::now();
        let alone = p99(&log, || start.elapsed().as_millis() > 1000);
        let beside = std::thread::scope(|scope| {
            let pass = scope.spawn(|| log.compact_all().unwrap());
            p99(&log, || pass.is_finished())
        });
        comparison.add(beside, alone);
        log.close().unwrap();
        fs::remove_dir_all(&dir).unwrap();
    }
    comparison.print("µs", 2.0);
}

/// Commits 4 GiB, and runs the passes that the policy wants.
fn steady_load(root: &Path) {
    for keys in [100_000, 1_000_000, u32::MAX] {
        let dir = root.join(keys.to_string());
        let log = open(&dir);
        let (mut committed, mut rewritten) = (0, 0);
        for step in 0..256 {
            committed += fill(&log, GIB / 64, keys, step);
            rewritten += log.compact().unwrap().written_bytes;
        }
        let ratio = rewritten as f64 / committed as f64;
        println!("4 GiB of steady load on {keys} keys: {ratio:.2} bytes rewritten for each one committed");
        log.close().unwrap();
        fs::remove_dir_all(&dir).unwrap();
    }
}

fn few_keys(root: &Path) {
    let log = open(root);
    fill(&log, 100_000_000, 1000, 0);
    log.compact_all().unwrap();
    let (segments, bytes) = closed_size(&log);
    println!("100 million records on 1,000 keys, then a pass: {segments} segments, {bytes} bytes");
}

fn open(dir: &Path) -> Log {
    let mut options = LogOptions::new("bench", Arc::new(NoCodec));
    options.compaction = Some(Arc::new(ByKey::latest()));
    Log::open(&Runtime::default(), dir, options).unwrap()
}

/// Commits records with random keys, 1,000 at a time. Returns their size.
fn fill(log: &Log, records: usize, keys: u32, seed: u64) -> u64 {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut commit = |count: usize| {
        let batch: Batch = (0..count).map(|_| (rng.random_range(0..keys).to_be_bytes(), PAYLOAD)).collect();
        let size = batch.size() as u64;
        log.commit(batch).unwrap();
        size
    };
    (0..records).step_by(1000).map(|done| commit((records - done).min(1000))).sum()
}

/// Commits single records until `is_done`. Returns the 99th percentile of their times in µs.
fn p99(log: &Log, is_done: impl Fn() -> bool) -> f64 {
    let mut taken = Vec::new();
    while !is_done() {
        taken.push(1e3 * millis(|| _ = log.commit(Batch::of(b"beside", &PAYLOAD)).unwrap()));
    }
    taken.sort_by(f64::total_cmp);
    taken[taken.len() * 99 / 100]
}

fn millis(work: impl FnOnce()) -> f64 {
    let start = Instant::now();
    work();
    start.elapsed().as_secs_f64() * 1e3
}

/// Closes a log. Returns the number of its segments, and the size of all its files.
fn closed_size(log: &Log) -> (usize, u64) {
    log.close().unwrap();
    let files: Vec<_> = fs::read_dir(log.dir()).unwrap().map(Result::unwrap).collect();
    let segments = files.iter().filter(|file| file.path().extension().is_some_and(|end| end == "log"));
    (segments.count(), files.iter().map(|file| file.metadata().unwrap().len()).sum())
}
