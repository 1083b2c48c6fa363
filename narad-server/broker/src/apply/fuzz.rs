//! Reads made-up and damaged files under a cap on stack, memory and time. `NARAD_SEED` chooses others, and
//! `NARAD_CASES` more.

use std::time::{Duration, Instant};

use narad_core::internal::testkit::{SeedGuard, seed};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::CheckedFile;

/// Half of what a thread of tokio has.
const STACK_BYTES: usize = 1 << 20;
/// What the check takes for each byte of a file, before the budget counts it.
const CHECK_BYTES: u64 = 100;
const SLACK_BYTES: u64 = 16 << 10;
/// A file takes milliseconds, unless its time grows faster than its size.
const MAX_TIME: Duration = Duration::from_secs(30);

const HEADERS: [&str; 5] =
    ["topics.t#", "queues.q#", "topics.t#.groups.g", "queues.q#.tags", "topics.t#.codec"];
const KEYS: [&str; 12] = [
    "codec",
    "retention",
    "compaction",
    "schema",
    "partitions",
    "dead_letter",
    "max_deliveries",
    "groups",
    "start",
    "Policy",
    "k#",
    "'$serde_json::private::RawValue'",
];
const SCALARS: [&str; 8] =
    ["1", "-1e999", "true", "'zstd'", "'1h'", "2026-01-31T09:00:00Z", "{}", r#""\u0001\\""#];

fn pick(rng: &mut StdRng, words: &[&str]) -> String {
    words.choose(rng).unwrap().replace('#', &rng.random::<u16>().to_string())
}

/// Returns a small number, and sometimes one that is near a limit or far beyond it.
fn some(rng: &mut StdRng) -> usize {
    let most = *[2, 2, 2, 2, 4, 8, 70].choose(rng).unwrap();
    rng.random_range(0..most)
}

/// Returns a value of about `bytes` at most.
fn value(rng: &mut StdRng, bytes: usize) -> String {
    let mut text = match rng.random_range(0..5) {
        0 => format!("[{}]", format!("{},", pick(rng, &SCALARS)).repeat(bytes / 24)),
        1 => format!("[{}]", "{a.b=1},".repeat(bytes / 8)),
        2 => format!("'{}'", "\"\t".repeat(bytes / 2)),
        _ => pick(rng, &SCALARS),
    };
    let dots = ".a".repeat(some(rng));
    for _ in 0..some(rng) {
        text = if rng.random_bool(0.2) { format!("[{text}]") } else { format!("{{a{dots} = {text}}}") };
    }
    text
}

fn file(rng: &mut StdRng, bytes: usize) -> Vec<u8> {
    let mut text = String::new();
    let has_only_names = rng.random_bool(0.2);
    while text.len() < bytes {
        if has_only_names {
            text += &format!("topics.t{}.groups.g={{}}\n", text.len());
        } else {
            text += &format!("[{}]\n{} = {}\n", pick(rng, &HEADERS), pick(rng, &KEYS), value(rng, bytes));
        }
    }
    let mut file = text.into_bytes();
    for _ in 0..*[0, 0, 1, 5].choose(rng).unwrap() {
        let at = rng.random_range(0..file.len());
        if rng.random_bool(0.5) {
            file[at] = *b"[]{}.,='\"\n#\\\xff".choose(rng).unwrap();
        } else {
            let part = file[at..file.len().min(at + 40)].repeat(some(rng) * 10);
            file.splice(at..at, part);
        }
    }
    file
}

/// Returns true if the file is taken.
fn read(file: &[u8]) -> bool {
    let start = String::from_utf8_lossy(&file[..file.len().min(300)]);
    let mut checked = None;
    let used = allocation_counter::measure(|| checked = CheckedFile::new(file).ok());
    assert!(used.bytes_max < SLACK_BYTES + CHECK_BYTES * file.len() as u64, "{used:?} to check {start}");
    let Some(checked) = checked else { return false };
    let mut is_taken = false;
    let used = allocation_counter::measure(|| is_taken = checked.parse().is_ok());
    let counted = checked.memory() as u64;
    assert!(used.bytes_max < SLACK_BYTES + counted, "{used:?}, and {counted} are counted for {start}");
    is_taken
}

#[test]
fn no_file_takes_more_than_it_counts() {
    let seed = SeedGuard::new(std::env::var("NARAD_SEED").map_or(90, |_| seed()));
    let cases = std::env::var("NARAD_CASES").map_or(600, |cases| cases.parse().unwrap());
    let mut rng = StdRng::seed_from_u64(seed.get());
    let run = move || {
        let mut taken = 0;
        for case in 1..=cases {
            let bytes = if case % 300 == 0 { 500_000 } else { 1 << rng.random_range(0..14) };
            let file = file(&mut rng, bytes);
            let begun = Instant::now();

            taken += usize::from(read(&file));

            assert!(begun.elapsed() < MAX_TIME, "case {case} has taken {:?}", begun.elapsed());
        }
        taken
    };

    let taken = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(run).unwrap().join().unwrap();

    assert!((cases / 20..cases / 2).contains(&taken), "{taken} of {cases} files were taken");
}
