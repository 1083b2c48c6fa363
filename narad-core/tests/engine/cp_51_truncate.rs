//! `Log::truncate`, and a trim beyond the end.

use std::{sync::Arc, thread};

use narad_core::{
    Error,
    format::Offset,
    internal::testkit::{CallKind, Failure, Fault, Gate},
    log::{Log, LogOptions},
    testkit::Survival,
};

use crate::{
    common::offset,
    disk::{Rig, read_all, segment},
    keyed::{DAY, batch, commit_each, cut_at_each_call, fork, latest, shown, small},
    threads::wait,
};

fn raft() -> LogOptions {
    let mut options = small();
    options.may_truncate = true;
    options
}

/// Twelve records, in frames of two and segments of four.
fn twelve() -> Rig {
    let rig = Rig::new();
    let log = rig.open_with(raft());
    for first in (0..12).step_by(2) {
        log.commit(batch(&format!("k=old{first} k=old{}", first + 1))).unwrap();
    }
    log.close().unwrap();
    rig
}

fn old(count: u64) -> String {
    (0..count).map(|at| format!("{at}:k=old{at} ")).collect()
}

/// Commits past the old end, so that a segment that came back would hide something.
fn fill(log: &Log) {
    log.commit(batch(&"k=new ".repeat(20))).unwrap();
}

#[test]
fn cp_51_the_next_commit_gets_the_offset_wherever_it_lies() {
    for from in 0..=12 {
        let rig = twelve();
        let log = rig.open_with(raft());
        shown(&log);

        log.truncate(offset(from)).unwrap();

        assert!(matches!(log.read(offset(from)), Err(Error::NotYet { .. })));
        assert_eq!(log.commit(batch("k=new")).unwrap().start, offset(from));
        let expected = format!("{}{from}:k=new", old(from));
        assert_eq!(shown(&log), expected);
        rig.disk.power_loss_keeping(Survival::Nothing);
        assert_eq!(shown(&rig.open()), expected);
        assert_eq!(rig.runtime.metrics().errors(), []);
    }
}

#[test]
fn cp_51_the_power_can_go_at_each_call_of_a_truncate() {
    for from in [0, 1, 2, 4, 5, 11] {
        cut_at_each_call(
            &twelve(),
            raft,
            |log| log.truncate(offset(from)).is_ok(),
            |log, is_done, why| {
                let end = log.high_watermark().get();
                assert!(end == from || end > from && !is_done, "{why}: {end}");
                assert_eq!((shown(log), log.stats().lost_at_open), (old(end).trim().to_owned(), 0), "{why}");
                assert_eq!(log.commit(batch("k=new")).unwrap().start, offset(end), "{why}");
            },
        );
    }
}

#[test]
fn cp_51_segments_that_a_killed_truncate_has_removed_do_not_return_over_new_records() {
    let rig = twelve();
    let log = rig.open_with(raft());
    rig.disk.inject(Fault::fail(CallKind::SyncDir, Failure::Io).at(2));
    log.truncate(offset(1)).unwrap_err();
    assert!(log.is_closed());
    let mut options = raft();
    options.segment_bytes = 1 << 20;
    let log = rig.open_with(options);

    fill(&log);
    let expected = shown(&log);
    rig.disk.power_loss_keeping(Survival::Nothing);

    assert_eq!(shown(&rig.open()), expected);
}

#[test]
fn cp_51_what_cannot_be_done_is_refused_and_changes_nothing() {
    let rig = twelve();
    assert!(rig.open().truncate(offset(3)).unwrap_err().to_string().contains("may_truncate"));
    let mut both = latest();
    both.may_truncate = true;
    assert!(rig.try_open(both).unwrap_err().to_string().contains("compaction"));
    let compacted = fork(&rig);
    compacted.open_with(latest()).compact_all().unwrap();
    assert!(compacted.try_open(raft()).unwrap_err().to_string().contains("compaction"));

    let log = rig.open_with(raft());
    assert!(log.set_compaction(latest().compaction).is_err());
    log.trim(offset(2)).unwrap();
    assert!(matches!(log.truncate(offset(1)), Err(Error::Expired { .. })));
    assert!(matches!(log.truncate(offset(13)), Err(Error::NotYet { .. })));
    assert!(matches!(log.trim(Offset::MAX), Err(Error::InvalidArgument { .. })));
    assert_eq!(log.records(offset(2)).count(), 10);
}

#[test]
fn cp_51_appended_records_below_the_offset_stay_and_later_ones_are_discarded() {
    let rig = Rig::new();
    let log = rig.open_with(raft());
    let kept = log.append(&batch("a=1")).unwrap();
    let dropped = log.append(&batch("b=1")).unwrap();

    log.truncate(offset(1)).unwrap();
    commit_each(&log, "c=1");

    log.commit_appended(&kept).unwrap();
    assert!(matches!(log.commit_appended(&dropped), Err(Error::Discarded { .. })));
    assert_eq!(shown(&log), "0:a=1 1:c=1");
}

#[test]
fn cp_51_a_truncate_at_damage_drops_it() {
    let rig = twelve();
    rig.disk.alter(segment(4), |bytes| bytes[40] ^= 1);
    rig.disk.plant(segment(9).with_added_extension("passed-over-1"), "set aside");
    let log = rig.open_with(raft());

    log.truncate(offset(4)).unwrap();
    commit_each(&log, "k=new");
    drop(log);

    let (records, lost) = read_all(&rig.open());
    assert_eq!((records.len(), lost), (5, vec![]));
}

#[test]
fn cp_51_a_trim_beyond_the_end_empties_the_log_whenever_the_power_goes() {
    for rig in [twelve(), Rig::new()] {
        let end = rig.open().high_watermark();
        cut_at_each_call(
            &rig,
            raft,
            |log| log.trim(offset(50)).is_ok(),
            |log, is_done, why| {
                let kept = log.oldest_offset()..log.high_watermark();
                assert!(
                    kept == (offset(50)..offset(50)) || kept == (offset(0)..end) && !is_done,
                    "{why}: {kept:?}"
                );
                assert_eq!(log.commit(batch("k=new")).unwrap().start, kept.end, "{why}");
                assert!(shown(log).ends_with("k=new"), "{why}");
            },
        );
        let log = rig.open_with(raft());
        log.trim(offset(50)).unwrap();
        log.truncate(offset(50)).unwrap();
        commit_each(&log, "k=new");
        assert_eq!((shown(&log), log.stats().segments), ("50:k=new".to_owned(), 1));
    }
}

#[test]
fn cp_51_a_log_whose_trim_beyond_the_end_has_failed_takes_no_record_below_it() {
    let rig = twelve();
    let log = rig.open_with(raft());
    rig.disk.inject(Fault::fail(CallKind::Create, Failure::Io).named("*50.log"));

    log.trim(offset(50)).unwrap_err();

    assert!(matches!(log.commit(batch("k=new")), Err(Error::Closed)));
}

#[test]
fn cp_51_a_log_whose_trim_may_have_happened_is_not_truncated_below_it() {
    let rig = twelve();
    let log = rig.open_with(raft());
    rig.disk.inject(Fault::fail(CallKind::SyncDir, Failure::Io));

    log.trim(offset(8)).unwrap_err();

    assert!(matches!(log.truncate(offset(5)), Err(Error::Closed)));
    assert_eq!(rig.open_with(raft()).oldest_offset(), offset(8));
}

#[test]
fn cp_51_a_sweep_beside_a_truncate_does_not_unlink_the_new_segment() {
    let rig = twelve();
    let log = rig.open_with(raft());
    log.set_retention(Arc::new(narad_retention::Age::new(DAY)));
    rig.clock.advance(2 * DAY);
    let gate = Gate::new();
    rig.disk.inject(Fault::hold(CallKind::SyncData, &gate).named("hwm"));

    thread::scope(|scope| {
        scope.spawn(|| log.truncate(offset(4)).unwrap());
        gate.wait_for(1);
        scope.spawn(|| log.sweep(None).unwrap());
        // If the sweep does not wait, it needs only a few of these.
        (0..1000).take_while(|_| log.oldest_offset() == Offset::ZERO).for_each(|_| thread::yield_now());
        gate.open();
    });

    commit_each(&log, "k=new");
    drop(log);
    assert_eq!(shown(&rig.open()), "4:k=new");
}

#[test]
fn cp_51_no_reader_joins_records_from_before_and_after_a_truncate() {
    let word = |found: Option<narad_core::Result<narad_core::format::Record>>| match found {
        Some(Ok(record)) => record.payload.escape_ascii().to_string(),
        Some(Err(Error::Truncated { from })) => format!("cut@{from}"),
        other => format!("{other:?}"),
    };
    for (read, iterated, followed) in
        [(4, "old4 None None", "old4 new new"), (7, "cut@5 None None", "cut@5 new new")]
    {
        let mut rig = twelve();
        let mut options = narad_core::runtime::RuntimeOptions::default();
        options.disk = Arc::new(rig.disk.clone());
        rig.runtime = narad_core::runtime::Runtime::new(options);
        let log = rig.open_with(raft());
        let (mut records, mut follow) = (log.records(Offset::ZERO), log.follow(Offset::ZERO));
        (0..read).for_each(|_| assert_eq!(word(records.next()), word(wait(follow.recv()))));

        log.truncate(offset(5)).unwrap();
        fill(&log);

        assert_eq!([(); 3].map(|()| word(records.next())).join(" "), iterated);
        assert_eq!([(); 3].map(|()| word(wait(follow.recv()))).join(" "), followed);
    }
}

#[test]
fn cp_51_the_name_of_a_file_that_was_set_aside_leaves_no_hole() {
    let rig = twelve();
    rig.disk.plant(segment(7).with_added_extension("passed-over-1"), "set aside");

    cut_at_each_call(
        &rig,
        raft,
        |log| log.truncate(offset(6)).is_ok(),
        |log, _, why| {
            assert_eq!(shown(log), old(log.next_offset().get()).trim_end(), "{why}");
        },
    );
}
