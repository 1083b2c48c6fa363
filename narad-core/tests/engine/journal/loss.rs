//! JN-38 and JN-39: a journal that is not whole is noticed, heals, or is given up.

use std::{path::PathBuf, time::Duration};

use narad_core::{
    Error, Result,
    disk::Disk,
    format::Offset,
    internal::testkit::{CallKind, Failure, Fault},
    log::{Journal, Log},
    testkit::Survival,
};

use crate::journal::rig::{JOURNAL, Rig, at, one, text, texts};

type Files = Vec<(PathBuf, Vec<u8>)>;

/// What the log `a` has. Only `a0` is in its segments.
const ALL: [&str; 4] = ["a0", "a1", "a2", "a3"];

fn segment(base: usize) -> String {
    format!("/d/journal/{base:020}.log")
}

fn files(rig: &Rig) -> Files {
    let paths = rig.disk.paths().into_iter().filter(|path| path.starts_with("/d/journal"));
    let paths = paths.filter(|path| !path.ends_with("LOCK"));
    paths.map(|path| (path.clone(), rig.disk.contents(path).unwrap())).collect()
}

/// Durably replaces the files in the journal's folder.
fn put(rig: &Rig, new: &Files) {
    files(rig).iter().for_each(|(path, _)| rig.disk.remove_file(path).unwrap());
    rig.disk.sync_dir("/d/journal".as_ref()).unwrap();
    new.iter().for_each(|(path, bytes)| rig.disk.plant(path, bytes.clone()));
}

fn open(rig: &Rig, journal: &Journal, name: &str) -> Result<Log> {
    rig.try_log(Some(journal), name, |options| options.may_truncate = false)
}

/// A disk after a crash. The journal has the segments 1, 2 and 3, each with one commit to `a` and `b`.
struct Crashed {
    rig: Rig,
    /// The journal as it was after its second commit.
    older: Files,
}

fn crashed(word: &str) -> Crashed {
    let rig = Rig::new(1);
    // Two journals do not commit in the same millisecond.
    rig.clock.advance(Duration::from_millis(word.len() as u64));
    let (journal, a, b) = rig.used();
    journal.checkpoint().unwrap();
    let mut copies = Vec::new();
    let mut ends = vec![0];
    for number in 1..=3 {
        let batch = |name: &str| one(&format!("{word}{name}{number}"));
        journal.commit([(&a, batch("a")), (&b, batch("b"))]).unwrap();
        rig.pass(1);
        copies.push(files(&rig));
        ends.push(rig.disk.contents(segment(1)).unwrap().len());
    }
    let rig = rig.after(Survival::Nothing);
    let bytes = rig.disk.contents(segment(1)).unwrap();
    (1..=3).for_each(|base| rig.disk.plant(segment(base), &bytes[ends[base - 1]..ends[base]]));
    Crashed { rig, older: copies.swap_remove(0) }
}

/// Returns the files of the journal after each kind of harm.
fn harms(crashed: &Crashed) -> Vec<(String, Files)> {
    let whole = files(&crashed.rig);
    let foreign = files(&self::crashed("other ").rig);
    let is_segment = |file: &&(PathBuf, Vec<u8>)| file.0.extension().is_some_and(|end| end == "log");
    let stamp = whole.iter().filter(|file| !is_segment(file));
    let mixed = stamp.chain(foreign.iter().filter(is_segment)).cloned().collect();
    let mut harms = vec![
        ("empty".to_owned(), Files::new()),
        ("older".to_owned(), crashed.older.clone()),
        ("foreign segments".to_owned(), mixed),
        ("foreign".to_owned(), foreign),
    ];
    for (index, (path, bytes)) in whole.iter().enumerate() {
        let mut add = |how: &str, change: fn(&mut Vec<u8>)| {
            let mut harmed = whole.clone();
            change(&mut harmed[index].1);
            harms.push((format!("{} {how}", path.display()), harmed));
        };
        if !bytes.is_empty() {
            add("emptied", Vec::clear);
            add("cut", |bytes| bytes.truncate(40));
            add("flipped", |bytes| *bytes.last_mut().unwrap() ^= 1);
        }
        let mut harmed = whole.clone();
        harmed.remove(index);
        harms.push((format!("{} removed", path.display()), harmed));
    }
    harms
}

/// Returns the text at each offset that can be read.
fn salvaged(log: &Log) -> Vec<(Offset, String)> {
    let read = log.salvage(Offset::ZERO, 100, 1 << 20).unwrap();
    read.records.iter().map(|record| (record.offset, text(record))).collect()
}

#[test]
fn jn_38_a_journal_that_is_not_whole_stays_as_it_is_and_heals_when_its_files_are_back() {
    let crashed = crashed("");
    let whole = files(&crashed.rig);
    for (name, harmed) in harms(&crashed) {
        for restarts in [false, true] {
            println!("{name}, restarts: {restarts}");
            let mut rig = crashed.rig.after(Survival::Nothing);
            put(&rig, &harmed);
            let mut journal = rig.journal();

            assert!(journal.loss().is_some());
            assert!(matches!(open(&rig, &journal, "a"), Err(Error::Missing { .. })));
            let other = open(&rig, &journal, "other").unwrap();
            other.commit(one("flushed")).unwrap();
            journal.checkpoint().unwrap();
            other.commit(one("not flushed")).unwrap();
            let mut expected = harmed.clone();
            expected.sort();
            assert_eq!(files(&rig), expected);

            put(&rig, &whole);
            if restarts {
                rig = rig.after(Survival::Nothing);
                journal = rig.journal();
            }
            let a = open(&rig, &journal, "a").unwrap();

            assert_eq!(texts(&a), ALL);
            assert!(journal.loss().is_none());
            assert_eq!(a.commit(one("a4")).unwrap().start, at(4));
            assert_eq!(rig.recovered("a").len(), 5);
            assert_eq!(rig.recovered("b"), ["b0", "b1", "b2", "b3"]);
            assert_eq!(rig.recovered("other"), ["flushed", "not flushed"]);
        }
    }
}

#[test]
fn jn_39_an_accepted_loss_keeps_what_is_left_and_gives_no_offset_twice() {
    let crashed = crashed("");
    for (name, harmed) in harms(&crashed) {
        println!("{name}");
        let rig = crashed.rig.after(Survival::Nothing);
        put(&rig, &harmed);
        let journal = rig.journal();

        let a = rig.accept_loss(&journal, "a").unwrap();
        let new = a.commit(one("new")).unwrap().start;

        let is_left = |text: &str| text == "a0" || (!name.contains("foreign") && rig.holds("/d/a", text));
        let kept =
            (0..4).filter(|&offset| is_left(ALL[offset])).map(|offset| (at(offset), ALL[offset].to_owned()));
        let expected: Vec<_> = kept.chain([(new, "new".to_owned())]).collect();
        assert!(new >= at(4));
        assert!(expected.len() >= 4 || !name.starts_with("/d"), "one segment costs one commit: {expected:?}");
        assert_eq!(salvaged(&a), expected);
        let rig = rig.after(Survival::Nothing);
        put(&rig, &files(&crashed.rig));
        assert_eq!(salvaged(&open(&rig, &rig.journal(), "a").unwrap()), expected);
    }
}

#[test]
fn jn_39_the_power_goes_at_each_call_of_an_accepted_loss() {
    let crashed = crashed("");
    put(&crashed.rig, &crashed.older);
    let accept = |rig: &Rig| {
        let journal = rig.try_journal(|_| ())?;
        let a = rig.accept_loss(&journal, "a")?;
        journal.clear_loss().map(|()| a)
    };
    for call in 1.. {
        let rig = crashed.rig.after(Survival::Nothing);
        let cut = rig.disk.inject(Fault::fail_all(Failure::Io).at(call).onwards());
        _ = accept(&rig);
        let has_fired = rig.disk.fired(cut) > 0;

        for survival in [Survival::Nothing, Survival::Random] {
            let a = accept(&rig.after(survival)).unwrap();
            let records: Result<Vec<_>> = a.records(Offset::ZERO).collect();
            assert_eq!(Vec::from_iter(records.unwrap().iter().map(text)), ["a0", "a1"], "call {call}");
            assert!(a.high_watermark() >= at(1 << 32), "call {call}");
        }
        if !has_fired {
            break;
        }
    }
}

#[test]
fn jn_39_after_a_cleared_loss_the_journal_returns_to_its_folder() {
    let Crashed { rig, older } = crashed("");
    put(&rig, &older);
    let journal = rig.journal();
    for name in ["a", "b"] {
        rig.accept_loss(&journal, name).unwrap().close().unwrap();
    }

    journal.clear_loss().unwrap();

    assert!(journal.loss().is_none() && files(&rig).is_empty());
    let rig = rig.after(Survival::Nothing);
    let journal = rig.journal();
    open(&rig, &journal, "a").unwrap().commit(one("at home")).unwrap();
    journal.clear_loss().unwrap();
    assert!(journal.loss().is_none() && rig.holds("/d/journal", "at home"));
    assert!(rig.disk.paths().iter().all(|path| !path.to_string_lossy().contains("stand-in")));
}

#[test]
fn jn_38_a_foreign_journal_gives_no_log_its_records_and_is_never_deleted() {
    let rig = Rig::new(1);
    let (journal, a, b) = rig.used();
    a.close().and(b.close()).and(journal.close()).unwrap();
    let foreign = files(&crashed("other ").rig);
    put(&rig, &foreign);

    let journal = rig.journal();
    journal.clear_loss().unwrap();

    assert_eq!(texts(&rig.log(&journal, "a")), ["a0"]);
    assert!(journal.loss().is_some());
    assert_eq!(files(&rig), foreign);
}

#[test]
fn jn_38_after_an_orderly_close_an_empty_folder_is_no_loss() {
    let rig = Rig::new(1);
    let (journal, a, b) = rig.used();
    a.close().and(b.close()).and(journal.close()).unwrap();
    put(&rig, &Files::new());

    let journal = rig.journal();
    rig.log(&journal, "a").commit(one("a1")).unwrap();

    assert!(journal.loss().is_none() && rig.holds("/d/journal", "a1"));
    assert_eq!(rig.recovered("a"), ["a0", "a1"]);
}

#[test]
fn jn_38_a_log_refuses_another_journal_also_without_the_marks() {
    let Crashed { rig, .. } = crashed("");

    let other = Journal::open(&rig.runtime, "/elsewhere/journal".as_ref(), Default::default()).unwrap();

    assert!(matches!(open(&rig, &other, "a"), Err(Error::Missing { .. })));
    assert_eq!(rig.recovered("a"), ALL);
}

#[test]
fn jn_38_a_start_without_the_journals_volume_loses_nothing_once_that_is_back() {
    let Crashed { rig, .. } = crashed("");
    // The volume has the marks too.
    let unmount = || {
        let paths =
            rig.disk.paths().into_iter().filter(|path| path.to_string_lossy().starts_with("/d/journal"));
        let volume = Files::from_iter(paths.map(|path| (path.clone(), rig.disk.contents(path).unwrap())));
        for (path, _) in &volume {
            rig.disk.remove_file(path).unwrap();
            rig.disk.sync_dir(path.parent().unwrap()).unwrap();
        }
        volume
    };
    let volume = unmount();

    let empty = rig.journal();
    assert!(matches!(open(&rig, &empty, "a"), Err(Error::Missing { .. })));
    empty.close().unwrap();
    unmount();
    volume.into_iter().for_each(|(path, bytes)| rig.disk.plant(path, bytes));

    assert_eq!(rig.recovered("a"), ALL);
}

#[test]
fn jn_38_a_damaged_commit_of_which_one_log_has_its_part_is_not_kept_in_half() {
    let rig = Rig::new(1);
    let (journal, a, b) = rig.used();
    journal.commit([(&a, one("paid")), (&b, one("received"))]).unwrap();
    a.close().unwrap();
    let other = rig.log(&journal, "other");
    // No time passes, so only the intact frames behind the damage show that it is no torn write.
    for _ in 0..10 {
        other.commit(one("later")).unwrap();
    }
    let rig = rig.after(Survival::Everything);
    rig.disk.alter(segment(0), |bytes| {
        let hit = bytes.windows(8).position(|some| some == b"received").unwrap();
        bytes[hit] ^= 1;
    });

    let journal = rig.journal();

    assert!(journal.loss().is_some());
    assert_eq!(texts(&open(&rig, &journal, "a").unwrap()), ["a0", "paid"]);
    assert!(matches!(open(&rig, &journal, "b"), Err(Error::Missing { .. })));
}

#[test]
fn jn_38_a_log_whose_entries_show_that_the_damage_has_missed_it_opens() {
    let rig = Rig::new(1);
    let (_journal, a, b) = rig.used();
    b.commit(one("hit")).unwrap();
    rig.pass(1);
    a.commit(one("a1")).unwrap();
    let rig = rig.after(Survival::Nothing);
    rig.disk.alter(segment(0), |bytes| {
        let hit = bytes.windows(3).position(|some| some == b"hit").unwrap();
        bytes[hit] ^= 1;
    });

    let journal = rig.journal();

    assert_eq!(texts(&open(&rig, &journal, "a").unwrap()), ["a0", "a1"]);
    assert!(matches!(open(&rig, &journal, "b"), Err(Error::Missing { .. })));
}

#[test]
fn jn_38_an_older_hwm_of_the_journal_hides_no_commit() {
    let rig = Rig::new(1);
    let (journal, a, b) = rig.used();
    a.close().and(b.close()).and(journal.close()).unwrap();
    let older = rig.disk.contents("/d/journal/hwm").unwrap();
    let journal = rig.journal();
    rig.log(&journal, "a").commit(one("a1")).unwrap();

    rig.disk.plant("/d/journal/hwm", older);

    assert_eq!(rig.recovered("a"), ["a0", "a1"]);
}

#[test]
fn jn_38_a_checkpoint_mends_a_damaged_commit_that_a_log_still_needs() {
    let Crashed { rig, .. } = crashed("");
    let journal = rig.journal();
    rig.disk.alter(segment(2), |bytes| *bytes.last_mut().unwrap() ^= 1);
    rig.disk.alter(segment(3), |bytes| *bytes.last_mut().unwrap() ^= 1);

    journal.checkpoint().unwrap();

    assert_eq!(rig.recovered("a"), ALL);
    let logs = ["a", "b"].map(|name| rig.log(&journal, name));
    journal.checkpoint().unwrap();
    assert_eq!([texts(&logs[0]), rig.recovered("a")], [ALL, ALL]);
}

#[test]
fn jn_38_a_checkpoint_changes_no_journal_that_was_put_over_its_own() {
    let rig = Rig::new(1);
    let (journal, _a, _b) = rig.used();
    let mounted = files(&crashed("other ").rig);
    put(&rig, &mounted);

    assert!(matches!(journal.checkpoint(), Err(Error::Unusable { .. })));

    assert_eq!(files(&rig), mounted);
}

#[test]
fn jn_38_no_commit_waits_for_the_mark_and_a_mark_that_fails_catches_up() {
    let rig = Rig::new(1);
    let (_journal, a, _b) = rig.used();
    let older = files(&rig);
    rig.disk.take_calls();
    a.commit(one("a1")).unwrap();
    assert!(rig.disk.calls().iter().all(|call| call.is_on(JOURNAL)));
    rig.disk.inject(Fault::fail(CallKind::Rename, Failure::Io).onwards());
    rig.pass(2);
    rig.disk.clear_faults();

    rig.pass(1);

    let rig = rig.after(Survival::Nothing);
    put(&rig, &older);
    assert!(rig.journal().loss().is_some());
}

#[test]
fn jn_38_a_log_of_release_0_5_needs_a_journal_of_that_release() {
    let Crashed { rig, .. } = crashed("");
    let is_stamp = |path: &PathBuf| path.extension().is_some_and(|end| end == "start" || end == "open");
    rig.disk
        .paths()
        .iter()
        .filter(|path| is_stamp(path))
        .for_each(|path| rig.disk.remove_file(path).unwrap());
    rig.disk.plant("/d/a/hwm", *b"in a journal");
    let rig = rig.after(Survival::Everything);

    let upgraded = rig.after(Survival::Nothing);
    assert!(upgraded.journal().loss().is_none());
    assert_eq!(upgraded.recovered("a"), ALL);

    let whole = files(&rig);
    put(&rig, &Files::new());
    assert!(matches!(open(&rig, &rig.journal(), "a"), Err(Error::Missing { .. })));
    put(&rig, &whole);
    assert_eq!(rig.recovered("a"), ALL);
}
