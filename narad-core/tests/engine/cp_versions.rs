//! A policy that keeps the last records of each key.

use std::{
    num::NonZeroU32,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use narad_compaction::ByKey;
use narad_core::{
    Error,
    format::{Offset, RecordRef},
    log::{Log, LogOptions},
    plugin::{CompactionPolicy, CompactionView, Role},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::{
    disk::Rig,
    keyed::{commit_each, shown, small},
};

fn last(versions: u32) -> LogOptions {
    let mut options = small();
    options.compaction = Some(Arc::new(ByKey::last(NonZeroU32::new(versions).unwrap())));
    options
}

fn compacted(log: &Log) -> String {
    log.compact_all().unwrap();
    shown(log)
}

#[test]
fn clean_versions_count_too_and_a_tombstone_removes_them_all() {
    let rig = Rig::new();
    let log = rig.open_with(last(2));

    commit_each(&log, "a=1 b=1 a=2 a=3");
    assert_eq!(compacted(&log), "1:b=1 2:a=2 3:a=3");
    commit_each(&log, "a=4 b=2");
    assert_eq!(compacted(&log), "1:b=1 3:a=3 4:a=4 5:b=2");
    commit_each(&log, "a a=5");
    assert_eq!(compacted(&log), "1:b=1 5:b=2 6:a 7:a=5");

    drop(log);
    assert_eq!(compacted(&rig.open_with(last(1))), "5:b=2 7:a=5", "fewer versions make the log dirty");
}

#[test]
fn a_record_stays_until_a_tombstone_or_enough_versions_follow_it() {
    for seed in 0..20 {
        let mut rng = StdRng::seed_from_u64(seed);
        let versions = rng.random_range(1..5);
        let rig = Rig::new();
        let log = rig.open_with(last(versions));
        let mut words: Vec<String> = Vec::new();

        for _ in 0..8 {
            for _ in 0..rng.random_range(1..12) {
                let key = rng.random_range('a'..='d');
                let word = if rng.random_ratio(1, 8) { key.to_string() } else { format!("{key}=v") };
                commit_each(&log, &word);
                words.push(word);
            }

            let stays = |&(at, word): &(usize, &String)| {
                let later = || words[at + 1..].iter().filter(|later| later[..1] == word[..1]);
                later().all(|later| later.contains('=')) && later().count() < versions as usize
            };
            let expected: Vec<_> =
                words.iter().enumerate().filter(stays).map(|(at, word)| format!("{at}:{word}")).collect();
            assert_eq!(compacted(&log), expected.join(" "), "seed {seed}");
        }
    }
}

/// Keeps two versions, and overlooks a record in one call.
#[derive(Debug)]
struct Overlooks {
    calls: AtomicU32,
    call: u32,
}

impl CompactionPolicy for Overlooks {
    fn name(&self) -> &str {
        "overlooks"
    }
    fn versions(&self) -> NonZeroU32 {
        NonZeroU32::new(2).unwrap()
    }
    fn role<'r>(&self, record: RecordRef<'r>) -> Role<'r> {
        let is_overlooked = self.calls.fetch_add(1, Ordering::Relaxed) == self.call;
        if is_overlooked { Role::Keep } else { Role::State(record.key.into()) }
    }
    fn decide(&self, _: &CompactionView<'_>) -> Option<Offset> {
        None
    }
}

#[test]
fn a_pass_whose_two_counts_differ_removes_nothing() {
    let rig = Rig::new();
    let log = rig.open_with(small());
    commit_each(&log, "a=1 a=2 a=3");
    // Three calls map the keys, and three count the versions.
    log.set_compaction(Some(Arc::new(Overlooks { calls: AtomicU32::new(0), call: 6 }))).unwrap();

    assert!(matches!(log.compact_all(), Err(Error::Plugin { .. })));

    assert_eq!(shown(&log), "0:a=1 1:a=2 2:a=3");
}
