//! JN-20 to JN-25: tails, flushes, checkpoints and stuck logs.

use std::{sync::Arc, thread, time::Duration};

use narad_compaction::ByKey;
use narad_core::{
    Error,
    clock::{Clock, SystemClock},
    internal::testkit::{CallKind, Fault, Gate},
    log::{Journal, Log},
    testkit::Survival,
};

use crate::{
    journal::rig::{BIG, Rig, at, encrypted, one, padded, records, text, texts},
    threads::runtime,
};

#[test]
fn jn_20_reads_searches_and_sizes_include_the_tail() {
    let rig = Rig::new(1);
    let (_journal, a, _b) = rig.used();
    a.flush().unwrap();
    rig.pass(1);

    a.commit(padded("a1", 1000)).unwrap();

    assert_eq!(rig.stored("a"), ["a0"]);
    assert_eq!(texts(&a), ["a0", "a1"]);
    assert_eq!(text(&a.read(at(1)).unwrap()), "a1");
    let found = a.offset_at(rig.clock.unix_ms()).unwrap();
    assert_eq!((found.offset, found.committed_at_ms), (at(1), Some(rig.clock.unix_ms())));
    assert!(a.stats().next == at(2) && a.stats().bytes > 1000, "{:?}", a.stats());
}

#[test]
fn jn_21_a_tail_is_flushed_at_448_kib_with_one_fsync() {
    let rig = Rig::new(1);
    let (_journal, a, _b) = rig.used();
    (0..7).for_each(|_| _ = a.commit(padded("x", 60 << 10)).unwrap());
    rig.pass(1);
    assert_eq!(rig.stored("a").len(), 0);
    rig.disk.take_calls();

    a.commit(padded("x", 60 << 10)).unwrap();
    rig.pass(1);

    assert_eq!((rig.stored("a").len(), rig.disk.count_on(CallKind::SyncData, "a/*.log")), (8, 1));
    assert_eq!(texts(&a).len(), 9, "the commit that does not fit into the frame stays in the tail");
}

#[test]
fn jn_21_maintenance_flushes_first_and_records_keep_their_commit_times() {
    let operations: [fn(&Log); 4] = [
        |log| log.close().unwrap(),
        |log| _ = log.trim(at(1)).unwrap(),
        |log| _ = log.sweep(None).unwrap(),
        |log| _ = log.compact().unwrap(),
    ];
    for (index, operation) in operations.into_iter().enumerate() {
        let rig = Rig::new(1);
        let journal = rig.journal();
        let log = rig.try_log(Some(&journal), "a", |options| {
            options.may_truncate = false;
            options.compaction = Some(Arc::new(ByKey::latest()));
        });
        let log = log.unwrap();
        log.commit(one("old")).unwrap();
        rig.pass(5);
        log.commit(one("new")).unwrap();
        let committed = rig.clock.unix_ms();
        rig.pass(5);

        operation(&log);

        let last = rig.in_files("a").pop().map(|record| (record.offset, record.committed_at_ms));
        assert_eq!(last, Some((at(1), committed)), "operation {index}");
    }
}

#[test]
fn jn_21_a_tail_stays_in_memory_until_its_frame_was_read_back() {
    let rig = Rig::new(1);
    let (_journal, a, _b) = rig.used();
    rig.disk.inject(Fault::flip_bit(CallKind::Write).named("a/*.log"));

    a.flush().unwrap_err();

    assert_eq!(texts(&a), ["a0"]);
    rig.pass(2);
    assert_eq!(rig.stored("a"), ["a0"]);
}

#[test]
fn jn_22_jn_25_thirty_seconds_after_a_commit_the_journal_has_neither_its_bytes_nor_a_timer() {
    let rig = Rig::new(1);
    let (journal, a, _b) = rig.used();
    rig.pass(29);
    a.commit(one("personal")).unwrap();
    assert_eq!((rig.stored("a").len(), journal.checkpoint_age()), (0, Duration::from_secs(29)));
    assert!(journal.tail_bytes() > 0 && rig.holds("/d/journal", "personal"));

    rig.pass(1);

    assert_eq!(rig.stored("a"), ["a0", "personal"]);
    assert!(!rig.holds("/d/journal", "personal"));
    assert_eq!((journal.tail_bytes(), journal.checkpoint_age()), (0, Duration::ZERO));
    assert_eq!(rig.runtime.pending_timers(), 0);
}

#[test]
fn jn_22_a_checkpoint_flushes_four_logs_at_a_time_and_keeps_later_entries() {
    let (rig, gate) = (Rig::with_threads(), Gate::new());
    let journal = rig.journal();
    let logs = Vec::from_iter((0..8).map(|number| rig.log(&journal, &format!("p{number}"))));
    let commit = |text| journal.commit(logs.iter().map(|log| (log, one(text)))).unwrap();
    commit("early");
    rig.disk.inject(Fault::hold(CallKind::SyncData, &gate).named("p*/*.log").onwards());

    rig.pass(30);
    gate.wait_for(4);
    commit("late");
    let flushing = gate.arrived();
    gate.open();
    let began = SystemClock::new();
    while !journal.checkpoint_age().is_zero() && began.monotonic() < Duration::from_secs(20) {
        thread::yield_now();
    }

    assert_eq!(flushing, 4);
    assert!(!rig.holds("/d/journal", "early"));
    logs.iter().for_each(|log| assert_eq!(rig.recovered(&log.identity().name), ["early", "late"]));
}

#[test]
fn jn_23_at_twice_the_journals_size_a_commit_waits_and_is_refused() {
    let (mut rig, gate) = (Rig::new(1), Gate::new());
    rig.runtime = runtime(Arc::new(rig.disk.clone()), 8);
    let journal = rig.try_journal(|options| options.bytes = BIG as u64).unwrap();
    let log = rig.log(&journal, "a");
    log.commit(one("first")).unwrap();
    // The checkpoint hangs when it deletes the journal's segment.
    rig.disk.inject(Fault::hold(CallKind::Remove, &gate).named("journal/*.log"));
    let began = SystemClock::new();

    let refusal = (0..10).find_map(|_| log.commit(padded("x", BIG / 4)).err());
    let (waited, end) = (began.monotonic(), log.high_watermark());
    gate.wait_for(1);
    gate.open();

    assert!(matches!(refusal, Some(Error::BufferFull { .. })), "{refusal:?}");
    assert!(waited >= Duration::from_secs(2) && end >= at(7), "{waited:?}, {end}");
    assert_eq!(log.commit(one("again")).unwrap().start, end);
}

#[test]
fn jn_24_a_log_whose_flush_hangs_is_stuck_after_ten_seconds_and_checkpoints_pass_it() {
    let (rig, gate) = (Rig::with_threads(), Gate::new());
    let (journal, a, b) = rig.used();
    rig.disk.inject(Fault::hold(CallKind::SyncData, &gate).named("a/*.log"));

    thread::scope(|scope| {
        scope.spawn(|| a.flush().unwrap());
        gate.wait_for(1);
        rig.pass(9);
        a.commit(one("a1")).unwrap();
        assert_eq!(a.committing_for(), Some(Duration::from_secs(9)));
        rig.pass(2);

        assert!(a.failure().is_some() && a.commit(one("refused")).is_err());
        b.commit(one("b1")).unwrap();
        journal.checkpoint().unwrap();
        assert_eq!((rig.journaled("a"), rig.journaled("b")), (2, 0));
        assert_eq!(rig.recovered("a"), ["a0", "a1"]);
        gate.open();
    });
}

#[test]
fn jn_24_while_one_log_fails_for_an_hour_the_others_go_on_and_journal_and_memory_stay_bounded() {
    let rig = Rig::new(1);
    let journal = rig.try_journal(|options| options.bytes = BIG as u64).unwrap();
    let (a, b) = (rig.log(&journal, "a"), rig.log(&journal, "b"));
    // More than the journal's size, which must not count against the other log.
    a.commit(padded("a0", BIG * 3 / 4)).unwrap();
    rig.fail(CallKind::Write, "a/*.log");
    a.commit(padded("a1", BIG * 3 / 4)).unwrap();
    a.flush().unwrap_err();
    rig.disk.take_calls();

    for second in 0..3600 {
        a.commit(one("refused")).unwrap_err();
        b.commit(padded("load", if second < 100 { BIG / 4 } else { 300 })).unwrap();
        rig.pass(1);
        assert!(journal.tail_bytes() <= 4 * BIG as u64, "second {second}");
        assert!(second % 97 != 0 || rig.bytes_in("/d/journal").len() <= 4 * BIG, "second {second}");
    }

    let tries = rig.disk.count_on(CallKind::Write, "a/*.log");
    assert!((3000..5000).contains(&tries), "{tries} tries");
    assert_eq!(journal.waiting(), [(a.identity().clone(), 2)]);
    assert_eq!([texts(&a), rig.recovered("a")], [["a0", "a1"], ["a0", "a1"]]);
    rig.disk.clear_faults();
    rig.pass(2);
    assert!(a.failure().is_none() && journal.waiting().is_empty());
    assert_eq!(a.commit(one("a2")).unwrap().start, at(2));
}

/// Flips a bit in the journal's copy of the record `text`.
fn damage_journal(rig: &Rig, text: &str) {
    let place = |bytes: &[u8]| bytes.windows(text.len()).position(|window| window == text.as_bytes());
    let mut files = rig.disk.paths().into_iter().filter(|path| path.starts_with("/d/journal"));
    let (path, at) = files.find_map(|path| Some((path.clone(), place(&rig.disk.contents(path)?)?))).unwrap();
    rig.disk.alter(path, |bytes| bytes[at] ^= 1);
}

#[test]
fn jn_24_a_checkpoint_mends_damage_in_the_journal_beside_a_stuck_log() {
    for is_encrypted in [false, true] {
        for reopens in [0, 1, 2] {
            let rig = Rig::new(1);
            let open = |journal: &Journal| {
                rig.try_log(Some(journal), "a", |options| {
                    if is_encrypted {
                        encrypted(options);
                    }
                })
            };
            let journal = rig.journal();
            let a = open(&journal).unwrap();
            let b = rig.log(&journal, "b");
            journal.commit([(&a, one("private 0")), (&b, one("damaged"))]).unwrap();
            rig.pass(1);
            a.commit(one("private 1")).unwrap();
            let committed = records(&a).unwrap();
            rig.fail(CallKind::Write, "a/*.log");
            a.flush().unwrap_err();
            if reopens > 0 {
                a.close().unwrap_err();
            }
            if reopens > 1 {
                rig.fail(CallKind::List, "a");
                open(&journal).unwrap_err();
            }
            damage_journal(&rig, "damaged");

            for _ in 0..2 {
                journal.checkpoint().unwrap();

                assert_eq!(rig.holds("/d/journal", "private"), !is_encrypted);
                let after = rig.after(Survival::Nothing);
                after.disk.clear_faults();
                let journal = after.journal();
                assert!(journal.loss().is_none());
                let a = after.try_log(Some(&journal), "a", encrypted).unwrap();
                assert_eq!(records(&a).unwrap(), committed, "encrypted: {is_encrypted}, reopens: {reopens}");
                assert_eq!(texts(&after.log(&journal, "b")), ["damaged"]);
            }
        }
    }
}
