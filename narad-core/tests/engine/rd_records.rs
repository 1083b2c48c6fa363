//! `Log::records` and `Log::follow` skip nothing in silence.

use std::{
    pin::pin,
    sync::{Arc, Mutex},
    task::{Context, Waker},
};

use narad_core::{
    Error, Result,
    format::{Offset, Record},
    identity::LogIdentity,
    internal::testkit::{CallKind, Failure, Fault},
    log::Log,
    plugin::{WakeNotifier, WakeReason},
};

use crate::{
    common::{codecs, offset, options},
    disk::{Rig, none, segment, zstd},
    keyed::{batch, commit_each, latest, small},
    threads::wait,
};

fn word(found: Result<Record>) -> String {
    match found {
        Ok(record) => record.offset.to_string(),
        Err(error) => format!("{error:?}").split([' ', '(']).next().unwrap().to_owned(),
    }
}

/// Returns the first `count` items of the iterator and of the stream, which must be the same.
fn both(log: &Log, count: usize) -> String {
    let iterated: Vec<_> = log.records(Offset::ZERO).map(word).collect();
    let mut follow = log.follow(Offset::ZERO);
    let followed: Vec<_> = (0..count).map_while(|_| wait(follow.recv())).map(word).collect();
    assert_eq!(iterated, followed);
    iterated.join(" ")
}

#[test]
fn each_range_that_cannot_be_read_is_an_error_and_the_caller_can_go_on() {
    let rig = Rig::new();
    let log = rig.open_with(small());
    commit_each(&log, "a=0 a=1 a=2 a=3 a=4 a=5");
    log.set_codec(zstd(), codecs()).unwrap();
    log.commit(batch("a=6 a=7")).unwrap();
    log.set_codec(none(), codecs()).unwrap();
    commit_each(&log, "a=8");
    log.trim(offset(2)).unwrap();
    log.close().unwrap();
    rig.disk.alter(segment(3), |bytes| bytes[80] ^= 1);
    let mut without_zstd = options();
    without_zstd.readable = Default::default();

    let log = rig.open_with(without_zstd);

    assert_eq!(both(&log, 7), "Expired 2 3 Corrupt 5 UnknownCodec 8");
}

#[test]
fn an_error_that_may_pass_ends_the_reading_where_it_can_begin_again() {
    let rig = Rig::new();
    commit_each(&rig.open_with(small()), "a=0 a=1 a=2 a=3 a=4 a=5 a=6");
    let log = rig.open();
    rig.disk.inject(Fault::fail(CallKind::Read, Failure::Io).named("*3.log").onwards());

    assert_eq!(both(&log, 9), "0 1 2 Io");
    let mut records = log.records(Offset::ZERO);
    records.by_ref().for_each(drop);
    assert_eq!(records.offset(), offset(3));
}

#[test]
fn an_iterator_notices_a_trim_and_a_close_inside_a_frame() {
    let log = Rig::new().open();
    log.commit(batch("a=0 a=1 a=2 a=3")).unwrap();
    let mut records = log.records(Offset::ZERO).map(word);
    records.next();

    log.trim(offset(2)).unwrap();
    assert_eq!(records.by_ref().take(2).collect::<Vec<_>>(), ["Expired", "2"]);
    log.close().unwrap();
    assert_eq!(records.collect::<Vec<_>>(), ["Closed"]);
}

#[test]
fn a_stream_waits_for_more_skips_what_was_removed_and_ends_with_the_log() {
    let log = Rig::new().open_with(latest());
    let mut follow = log.follow(Offset::ZERO);
    assert!(pin!(follow.recv()).poll(&mut Context::from_waker(Waker::noop())).is_pending());

    commit_each(&log, "a=0 a=1");
    log.compact_all().unwrap();
    assert_eq!(wait(follow.recv()).map(word).unwrap(), "1");
    let waiting = std::thread::spawn(move || [(); 2].map(|()| wait(follow.recv()).map(word)));
    log.close().unwrap();

    assert_eq!(waiting.join().unwrap(), [Some("Closed".to_owned()), None]);
}

#[derive(Debug, Default)]
struct Watermarks(Mutex<Vec<u64>>);

impl WakeNotifier for Watermarks {
    fn name(&self) -> &str {
        "watermarks"
    }
    fn wake(&self, _: &LogIdentity, _: WakeReason) {}
    fn wake_at(&self, _: &LogIdentity, _: WakeReason, high_watermark: Offset) {
        self.0.lock().unwrap().push(high_watermark.get());
    }
}

#[test]
fn a_notifier_learns_the_high_watermark() {
    let seen = Arc::new(Watermarks::default());
    let mut options = options();
    options.wake = seen.clone();
    let log = Rig::new().open_with(options);

    log.commit(batch("a=0 a=1")).unwrap();
    commit_each(&log, "a=2");

    assert_eq!(*seen.0.lock().unwrap(), [2, 3]);
}

#[test]
fn a_lost_end_is_an_error_where_its_records_were() {
    let rig = Rig::new();
    let log = rig.open();
    commit_each(&log, "a=1 b=1");
    let two = rig.disk.contents(segment(0)).unwrap().iter().rposition(|byte| *byte == b'1').unwrap() + 1;
    commit_each(&log, "c=1 d=1");
    log.close().unwrap();
    rig.disk.alter(segment(0), |bytes| bytes.truncate(two));

    let log = rig.open();

    assert_eq!(both(&log, 3), "0 1 LostEnd");
    assert_eq!(log.records(offset(4)).map(word).collect::<Vec<_>>(), ["LostEnd"]);
    assert!(matches!(log.read_batch(offset(2), 9, 999), Err(Error::LostEnd { .. })));
    let mut follow = log.follow(offset(4));
    commit_each(&log, "e=1 f=1");
    assert_eq!([(); 2].map(|()| wait(follow.recv()).map(word).unwrap()), ["LostEnd", "2"]);
    assert_eq!(both(&log, 5), "0 1 LostEnd 2 3");
    assert_eq!(log.records(offset(3)).map(word).collect::<Vec<_>>(), ["3"]);
}

#[test]
fn a_batch_read_ends_before_damage_and_then_fails_at_it() {
    let rig = Rig::new();
    let log = rig.open_with(small());
    commit_each(&log, "a=0 a=1 a=2 a=3 a=4 a=5 a=6");
    log.close().unwrap();
    rig.disk.alter(segment(3), |bytes| bytes[80] ^= 1);
    let log = rig.open();
    let reported = || rig.runtime.metrics().error_count("reader", "damage");
    assert_eq!(reported(), 0);

    let before = log.read_batch(Offset::ZERO, 100, 1 << 20).unwrap();
    let at = wait(log.read_batch_async(before.next, 100, 1 << 20));
    let salvaged = log.salvage(before.next, 100, 1 << 20).unwrap();

    assert_eq!((before.records.len(), before.next), (4, offset(4)));
    assert!(matches!(at, Err(Error::Corrupt { .. })), "{at:?}");
    assert_eq!(salvaged.unreadable, vec![offset(4)..offset(5)]);
    assert_eq!((salvaged.records.len(), salvaged.next), (2, offset(7)));
    assert_eq!(reported(), 1, "three reads have met one loss");
}

#[test]
fn a_reader_that_begins_beyond_the_end_gets_an_error() {
    let log = Rig::new().open();
    commit_each(&log, "a=0 a=1");
    assert!(matches!(log.read_batch(offset(3), 9, 999), Err(Error::NotYet { .. })));
    assert_eq!(log.read_batch(offset(2), 9, 999).unwrap().records, []);
    let records = log.records(offset(3));
    let mut beyond = log.follow(offset(3));
    let mut at_the_end = log.follow(offset(2));

    commit_each(&log, "a=2 a=3");

    assert_eq!(records.map(word).collect::<Vec<_>>(), ["NotYet"]);
    assert_eq!([(); 2].map(|()| wait(beyond.recv()).map(word)), [Some("NotYet".to_owned()), None]);
    assert_eq!(wait(at_the_end.recv()).map(word).unwrap(), "2");
}

#[test]
fn plain_records_are_read_after_the_log_gets_a_codec() {
    let rig = Rig::new();
    let log = rig.open();
    commit_each(&log, "a=0 a=1");
    log.close().unwrap();
    let mut only_zstd = options();
    only_zstd.codec = zstd();
    only_zstd.readable = Default::default();

    let log = rig.open_with(only_zstd);
    commit_each(&log, "a=2");

    assert_eq!(both(&log, 3), "0 1 2");
}
