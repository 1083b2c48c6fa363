//! What a pass of compaction keeps, and what it leaves on disk.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use narad_compaction::ByKey;
use narad_core::{
    Error,
    clock::Clock,
    format::{Batch, Offset, RecordRef},
    internal::{
        inspect::{Inspected, inspect},
        testkit::{CallKind, Fault},
    },
    plugin::{CompactionPolicy, CompactionView, Role},
};
use narad_retention::Age;

use crate::{
    common::{codecs, offset, options},
    disk::{DIR, Rig, frame_of, none, sealed, zstd},
    keyed::{DAY, batch, commit_each, cut_at_each_call, latest, names, shown, small},
};

#[test]
fn cp_10_records_that_stay_keep_their_offsets_and_times_also_after_an_open() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    for word in ["a=1", "b=1", "=x", "a=2", "c=1", "=y", "b=2", "a=3"] {
        rig.clock.advance(Duration::from_secs(1));
        commit_each(&log, word);
    }
    let before: Vec<_> = [2, 4, 5, 6, 7].map(|at| log.read(offset(at)).unwrap()).into();

    let done = log.compact_all().unwrap();

    assert_eq!(done.removed_records, 3);
    assert_eq!(shown(&log), "2:=x 4:c=1 5:=y 6:b=2 7:a=3");
    drop(log);
    rig.disk.power_loss();
    let log = rig.open_with(options());
    assert_eq!(log.records(Offset::ZERO).map(Result::unwrap).collect::<Vec<_>>(), before);
    assert_eq!((log.oldest_offset(), log.high_watermark()), (offset(0), offset(8)));
    assert_eq!(log.commit(batch("d=1")).unwrap().start, offset(8));
    assert_eq!(rig.runtime.metrics().errors(), []);
}

#[test]
fn cp_12_every_kind_of_read_goes_past_removed_records_without_damage() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    commit_each(&log, "a=1 a=2 b=1");
    rig.clock.advance(DAY);
    commit_each(&log, "a=3 a=4 a=5");
    assert_eq!(log.read(offset(0)).unwrap().payload, "1", "it is in the cache now");

    log.compact_all().unwrap();

    assert!(matches!(log.read(offset(0)), Err(Error::Removed { next, .. }) if next == offset(2)));
    let found = log.read_batch(offset(3), 1, 1 << 20).unwrap();
    assert_eq!((found.records[0].offset, found.next), (offset(5), offset(6)));
    assert_eq!([0, rig.clock.unix_ms()].map(|ms| log.offset_at(ms).unwrap().offset), [offset(2), offset(5)]);
    let mut seen = Vec::new();
    inspect(&rig.disk, DIR.as_ref(), log.identity(), &codecs(), &mut |found| {
        match found {
            Inspected::Removed { offsets } => seen.extend(offsets.start.get()..offsets.end.get()),
            Inspected::Segment { .. } | Inspected::Frame { .. } | Inspected::Record { .. } => {}
            other => panic!("{other:?}"),
        }
        ControlFlow::Continue(())
    })
    .unwrap();
    assert_eq!(seen, [0, 1, 3, 4]);
}

#[test]
fn cp_11_the_life_of_a_tombstone_counts_from_the_pass_that_removed_its_values() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    commit_each(&log, "a=1 a b=1");
    rig.clock.advance(30 * DAY);
    log.compact().unwrap();
    drop(log);
    let log = rig.open_with(latest());

    rig.clock.advance(DAY - Duration::from_millis(1));
    log.compact_all().unwrap();
    assert_eq!(shown(&log), "1:a 2:b=1");

    rig.clock.advance(Duration::from_millis(1));
    log.compact().unwrap();
    assert_eq!(shown(&log), "2:b=1");
}

#[test]
fn cp_10_the_newest_record_stays_even_if_it_has_expired_and_asks_for_no_pass_each_time() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    commit_each(&log, "a=1 a");
    log.compact_all().unwrap();
    rig.clock.advance(2 * DAY);

    log.compact().unwrap();
    rig.disk.take_calls();
    log.compact().unwrap();

    assert_eq!(rig.disk.count_on(CallKind::Read, "*.log"), 0);
    assert_eq!(shown(&log), "1:a");
    commit_each(&log, "b=1");
    log.compact_all().unwrap();
    assert_eq!(shown(&log), "2:b=1");
}

#[test]
fn cp_02_with_tombstones_other_keys_keep_their_history() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    log.set_compaction(Some(Arc::new(ByKey::tombstones()))).unwrap();
    commit_each(&log, "a=secret b=1 a=secret b=2 a a=new");

    log.compact_all().unwrap();

    assert_eq!(shown(&log), "1:b=1 3:b=2 4:a 5:a=new");
    assert!(rig.files().values().flatten().all(|bytes| memchr::memmem::find(bytes, b"secret").is_none()));
}

#[test]
fn cp_24_with_another_policy_or_a_damaged_file_everything_is_dirty() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    log.set_compaction(Some(Arc::new(ByKey::tombstones()))).unwrap();
    commit_each(&log, "a=1 a=2 b c=1");
    log.compact_all().unwrap();

    log.set_compaction(Some(Arc::new(ByKey::latest()))).unwrap();
    log.compact().unwrap();
    assert_eq!(shown(&log), "1:a=2 2:b 3:c=1");

    rig.clock.advance(DAY);
    rig.disk.alter(format!("{DIR}/compaction"), |bytes| bytes[3] ^= 1);
    log.compact().unwrap();
    assert_eq!(shown(&log), "1:a=2 2:b 3:c=1", "the life of the tombstone begins again");
}

#[test]
fn cp_24_offsets_that_are_used_again_after_a_loss_are_dirty() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    commit_each(&log, &format!("a=1 b=1 c=1 d={} e=1 f=1", "too_long_to_join".repeat(8)));
    log.compact_all().unwrap();
    drop(log);
    for lost in rig.disk.paths().iter().filter(|path| path.extension().is_some()).skip(1) {
        narad_core::disk::Disk::remove_file(&rig.disk, lost).unwrap();
    }
    let log = rig.open_with(latest());
    assert!(log.next_offset() < offset(6));

    commit_each(&log, "a=2 x=1 y=1 z=1");
    log.compact_all().unwrap();

    assert!(!shown(&log).contains("a=1"), "{}", shown(&log));
}

#[test]
fn cp_31_neighbours_are_joined_and_a_segment_that_loses_nothing_is_left_alone() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    let long = |key: &str| format!("{key}={}", "x".repeat(130));
    commit_each(&log, &format!("{} {} {} {}", long("a"), long("b"), "c=1 ".repeat(30), "d=1"));

    log.compact_all().unwrap();

    assert_eq!(names(&rig, ".log"), ["0.log", "1.log", "2-33-1.log", "33.log"]);
}

#[test]
fn cp_31_old_records_are_not_joined_with_young_ones_and_still_expire() {
    let rig = Rig::new();
    let options = || {
        let mut options = latest();
        options.segment_bytes = 1 << 20;
        options.retention = Arc::new(Age::new(10 * DAY));
        options
    };
    let log = rig.open_with(options());
    commit_each(&log, "x=1 old=1");
    rig.clock.advance(11 * DAY);
    commit_each(&log, "x=2 x=3");

    log.compact_all().unwrap();
    log.sweep(None).unwrap();
    assert_eq!(shown(&log), "3:x=3");

    drop(log);
    let log = rig.open_with(options());
    assert_eq!(log.segments()[0].first_write_ms, rig.clock.unix_ms(), "the gap has the time");
}

#[test]
fn cp_20_a_gap_can_be_longer_than_a_frame_can_count() {
    let gap = |offsets: u8| [&[0, 0, 0, 14, 4, 0x80, 0x80, 0x80, 0x80, offsets][..], &[0; 8]].concat();
    let count = 7 << 28;
    let rig = Rig::new();
    for (index, base) in [0, count, 2 * count].into_iter().enumerate() {
        let name = format!("{DIR}/{base:020}-{:020}-{:020}.log", base + count, index + 1);
        rig.disk.plant(name, sealed(8, base, count as u32, 18, &gap(7)));
    }
    let log = rig.open_with(latest());
    commit_each(&log, "a=1");

    log.compact_all().unwrap();

    assert_eq!(names(&rig, ".log"), [format!("0-{}-4.log", 3 * count + 1), format!("{}.log", 3 * count + 1)]);
    assert_eq!(shown(&log), format!("{}:a=1", 3 * count));
}

#[test]
fn cp_30_with_more_keys_than_the_map_holds_it_takes_several_passes() {
    const KEYS: u32 = 1_900_000;
    let rig = Rig::new();
    let mut options = latest();
    options.segment_bytes = 64 << 20;
    let log = rig.open_with(options);
    log.commit((0..KEYS).chain([0, KEYS - 1]).map(|key| (key.to_be_bytes(), [])).collect()).unwrap();

    let done = log.compact_all().unwrap();

    assert_eq!(done.removed_records, 2);
    assert_eq!(rig.disk.count_on(CallKind::Rename, "compaction"), 2);
    assert!(rig.disk.count_on(CallKind::SyncData, "*.tmp.log") >= 8, "one for each 4 MiB");
}

#[test]
fn cp_33_a_pass_writes_with_the_present_codec_and_fails_without_the_old_one() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    log.set_codec(zstd(), codecs()).unwrap();
    commit_each(&log, "a=1 a=2");
    log.set_codec(none(), Default::default()).unwrap();
    let failure = || rig.runtime.metrics().logs()[0].compaction().unwrap().failure;

    assert!(matches!(log.compact_all(), Err(Error::UnknownCodec { .. })));
    assert!(failure().is_some());

    log.set_codec(none(), codecs()).unwrap();
    log.compact_all().unwrap();
    log.set_codec(none(), Default::default()).unwrap();
    assert_eq!(shown(&log), "1:a=2");
    assert!(failure().is_none());
}

#[test]
fn cp_10_a_record_of_a_newer_format_stays_as_it_is() {
    let raw = [batch("a=1").as_bytes(), &[0, 0, 0, 2, 9, 9], batch("a=2").as_bytes()].concat();
    let rig = Rig::with([(0, &frame_of(&*none(), 0, 3, &raw)[..])]);
    let log = rig.open_with(latest());

    log.compact_all().unwrap();

    assert!(matches!(
        [0, 1].map(|at| log.read(offset(at))),
        [Err(Error::Removed { .. }), Err(Error::Corrupt { .. })]
    ));
}

/// Answers as `latest` does for so many records, and then as `then` does.
#[derive(Debug)]
struct Fickle {
    left: std::sync::atomic::AtomicI64,
    then: for<'r> fn(RecordRef<'r>) -> Role<'r>,
}

impl CompactionPolicy for Fickle {
    fn name(&self) -> &str {
        "fickle"
    }
    fn role<'r>(&self, record: RecordRef<'r>) -> Role<'r> {
        let left = self.left.fetch_sub(1, std::sync::atomic::Ordering::Relaxed);
        if left > 0 { ByKey::latest().role(record) } else { (self.then)(record) }
    }
    fn decide(&self, _: &CompactionView<'_>) -> Option<Offset> {
        Some(Offset::MAX)
    }
}

#[test]
fn cp_33_a_policy_that_panics_or_changes_its_mind_fails_the_pass_and_leaves_no_file() {
    let panics: for<'r> fn(RecordRef<'r>) -> Role<'r> = |_| panic!("on purpose");
    let other_key: for<'r> fn(RecordRef<'r>) -> Role<'r> = |_| Role::State(b"other"[..].into());
    for (left, then) in [(0, panics), (7, panics), (3, other_key)] {
        let rig = Rig::new();
        let log = rig.open_with(latest());
        log.commit(batch("a=1 a=2 b=1")).unwrap();
        log.set_compaction(Some(Arc::new(Fickle { left: i64::into(left), then }))).unwrap();

        let error = log.compact().unwrap_err();

        assert!(matches!(&error, Error::Plugin { plugin, .. } if plugin == "fickle"), "{error}");
        assert_eq!(names(&rig, ".log"), ["0.log", "3.log"]);
        assert_eq!(shown(&log), "0:a=1 1:a=2 2:b=1");
    }
}

#[test]
fn cp_32_a_file_that_reads_back_differently_replaces_nothing() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    commit_each(&log, "a=1 a=2");
    rig.disk.inject(Fault::flip_bit(CallKind::Write).named("*.tmp.log"));

    assert!(matches!(log.compact_all(), Err(Error::Corrupt { .. })));

    assert_eq!((shown(&log), names(&rig, "-")), ("0:a=1 1:a=2".to_owned(), vec![]));
}

#[test]
fn cp_32_appended_records_are_neither_committed_nor_lost_by_a_pass() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    commit_each(&log, "a=1 a=2 a=3 a=4");
    let appended = log.append(&Batch::of(b"a", b"5")).unwrap();
    rig.clock.advance(8 * DAY);
    rig.runtime.run_due();

    assert!(matches!(log.compact_all(), Err(Error::InvalidArgument { .. })));
    log.compact().unwrap();

    assert_eq!(shown(&log), "2:a=3 3:a=4");
    log.commit_appended(&appended).unwrap();
    assert_eq!(shown(&log), "2:a=3 3:a=4 4:a=5");
}

#[test]
fn cp_23_the_power_can_go_at_each_call_of_a_pass() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    let long = format!("k={}", "x".repeat(100));
    commit_each(&log, "a=1 b=1 a=2 c=1");
    log.compact_all().unwrap();
    commit_each(&log, &format!("{long} b a=3 d=1 d=2 c=2 d=3"));
    let before = shown(&log);
    log.close().unwrap();
    let after = format!("4:{long} 5:b 6:a=3 9:c=2 10:d=3");

    cut_at_each_call(
        &rig,
        latest,
        |log| log.compact_all().is_ok(),
        |log, is_done, why| {
            let found = shown(log);
            assert!(found.split(' ').all(|word| before.split(' ').any(|old| old == word)), "{why}: {found}");
            assert!(after.split(' ').all(|word| found.split(' ').any(|kept| kept == word)), "{why}: {found}");
            assert!(!is_done || found == after, "{why}: {found}");
            log.compact_all().unwrap();
            assert_eq!(shown(log), after, "{why}");
        },
    );
}

#[test]
fn cp_23_an_open_removes_replaced_and_unfinished_files_and_no_others() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    commit_each(&log, "a=1 a=2 a=3 a=4");
    let mut old = rig.files();
    log.compact_all().unwrap();
    commit_each(&log, "a=5");
    old.extend(rig.files());
    log.compact_all().unwrap();
    drop(log);
    for (path, bytes) in old.into_iter().filter(|(path, _)| path.extension().is_some()) {
        rig.disk.plant(path.with_extension("tmp.log"), "unfinished");
        rig.disk.plant(path, bytes.unwrap());
    }
    rig.disk.plant(format!("{DIR}/notes.tmp.log"), "not ours");

    let log = rig.open();

    assert_eq!(shown(&log), "4:a=5");
    assert_eq!(names(&rig, ".log"), ["0-5-2.log", "5.log", "notes.tmp.log"]);
}

#[test]
fn a_log_without_a_policy_gets_no_new_files() {
    let rig = Rig::new();
    let log = rig.open_with(small());
    commit_each(&log, "a=1 a=2");

    assert_eq!(log.compact().unwrap().removed_records, 0);
    assert!(log.compact_all().unwrap_err().to_string().contains("no compaction policy"));
    assert_eq!(names(&rig, ""), ["0.log", "LOCK"]);
}
