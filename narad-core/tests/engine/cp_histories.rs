//! Seeded histories of commits, passes, retention and trims, with failing calls and power losses. A model checks each
//! state that a reader sees.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use narad_core::{
    clock::Clock,
    format::Record,
    internal::testkit::{Failure, Fault, scaled},
    log::{Log, LogOptions},
};
use narad_retention::Age;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::{
    common::offset,
    disk::Rig,
    keyed::{DAY, batch, latest},
};

fn options() -> LogOptions {
    let mut options = latest();
    options.retention = Arc::new(Age::new(6 * DAY));
    options
}

#[derive(Default)]
struct Model {
    /// Every record that was committed.
    all: Vec<Record>,
    /// The offsets that a reader has found removed.
    removed: BTreeSet<u64>,
    /// The highest trim that has succeeded.
    start: u64,
}

impl Model {
    fn is_replaced(&self, record: &Record) -> bool {
        self.all[record.offset.get() as usize + 1..].iter().any(|later| later.key == record.key)
    }

    fn check(&mut self, log: &Log, now_ms: i64, why: &str) {
        let oldest = log.oldest_offset().get();
        assert_eq!(log.high_watermark().get(), self.all.len() as u64, "{why}");
        assert!(oldest >= self.start, "{why}: a trim was undone");
        let found: Vec<Record> = log.records(offset(oldest)).map(|record| record.expect(why)).collect();
        for record in &self.all[oldest as usize..] {
            let at = record.offset.get();
            if found.contains(record) {
                assert!(!self.removed.contains(&at), "{why}: {at} has come back");
                continue;
            }
            self.removed.insert(at);
            let has_earlier =
                found.iter().any(|other| other.key == record.key && other.offset < record.offset);
            let may_expire = record.null_payload && now_ms - record.committed_at_ms >= 86_400_000;
            assert!(!has_earlier, "{why}: {at} has gone before an earlier record of its key");
            assert!(
                self.is_replaced(record) || may_expire && at + 1 < self.all.len() as u64,
                "{why}: {at} is lost"
            );
        }
        assert!(found.iter().all(|record| self.all[record.offset.get() as usize] == *record), "{why}");
    }
}

fn history(seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let rig = Rig::seeded(seed);
    let mut log = rig.open_with(options());
    let mut model = Model::default();
    for step in 0..80 {
        let why = format!("seed {seed}, step {step}");
        let words =
            (0..rng.random_range(0..4)).map(|_| match (rng.random_range(0..6), rng.random_range(0..5)) {
                (key, 0) => format!("{key} "),
                (key, _) => format!("{key}={step} "),
            });
        let offsets = log.commit(batch(&words.collect::<String>())).expect(&why);
        model.all.extend(log.records(offsets.start).map(Result::unwrap));
        rig.clock.advance(Duration::from_secs(rng.random_range(0..40_000)));
        let fault = Fault::fail_all(Failure::Io).at(rng.random_range(1..70));
        match rng.random_range(0..3) {
            0 => _ = rig.disk.inject(fault),
            1 => _ = rig.disk.inject(fault.onwards()),
            _ => {}
        }
        let mut is_clean = false;
        match rng.random_range(0..8) {
            0..=2 => is_clean = log.compact_all().is_ok(),
            3 | 4 => _ = log.compact(),
            5 | 6 => _ = log.sweep(None),
            _ => {
                let before = rng.random_range(0..=model.all.len() as u64);
                model.start = model.start.max(log.trim(offset(before)).map_or(0, |_| before));
            }
        }
        rig.disk.clear_faults();
        model.check(&log, rig.clock.unix_ms(), &why);
        let crash = rng.random_range(0..5);
        if crash < 2 {
            if crash == 0 {
                rig.disk.power_loss()
            } else {
                rig.disk.crash_process()
            }
            log = rig.open_with(options());
            model.check(&log, rig.clock.unix_ms(), &why);
        }
        let is_replaced = |record| model.is_replaced(&Result::unwrap(record));
        assert!(!is_clean || !log.records(log.oldest_offset()).any(is_replaced), "{why}");
    }
    assert_eq!(rig.runtime.metrics().error_count("storage", "damage"), 0, "seed {seed}");
}

#[test]
fn cp_10_to_12_hold_in_seeded_histories() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let first = number("NARAD_SEED").unwrap_or(0);

    (0..number("NARAD_HISTORIES").unwrap_or(scaled(300)))
        .for_each(|index| history(first.wrapping_add(index)));
}
