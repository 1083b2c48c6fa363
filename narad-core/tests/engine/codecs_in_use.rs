//! Finds the codecs that a topic's frames still need, from the files of open and closed logs.

use std::{path::Path, sync::Arc, time::Duration};

use narad_core::{
    Error,
    format::{Batch, CodecNumber},
    internal::{FrameHeader, HEADER_LEN, testkit::CallKind},
    log::Log,
    plugin::{Codec, FrameContext, PluginError, RetentionDecision, RetentionPolicy, RetentionView},
    store::{Store, StoreOptions, TopicSpec},
};

use crate::store_support::{Bench, DATA, TICK, p, topic};

const SEGMENT_BYTES: u64 = 1_000;
const FIRST_SEGMENT: &str = "/data/topics/orders/p00000/00000000000000000000.log";

/// Stores records unchanged, under a number of its own.
#[derive(Debug)]
struct Numbered(u32);

impl Codec for Numbered {
    fn number(&self) -> CodecNumber {
        CodecNumber::new(self.0).unwrap()
    }
    fn name(&self) -> &str {
        "numbered"
    }
    fn encode(&self, _: &FrameContext<'_>, raw: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        out.extend_from_slice(raw);
        Ok(())
    }
    fn decode(&self, _: &FrameContext<'_>, stored: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        out.extend_from_slice(stored);
        Ok(())
    }
}

/// A policy that keeps the newest segment.
#[derive(Debug)]
struct Newest;

impl RetentionPolicy for Newest {
    fn name(&self) -> &str {
        "newest"
    }
    fn roll_age(&self) -> Option<Duration> {
        None
    }
    fn decide(&self, view: &RetentionView<'_>) -> RetentionDecision {
        RetentionDecision::expire(view.segments.len().saturating_sub(1), "test")
    }
}

fn orders(codec: u32) -> TopicSpec {
    let mut spec = topic("orders", 1);
    spec.codec = Arc::new(Numbered(codec));
    spec.segment_bytes = SEGMENT_BYTES;
    spec
}

fn commit(log: &Log, bytes: usize) {
    log.commit(Batch::of(b"", &vec![b'x'; bytes])).unwrap();
}

/// Commits a record that fills its segment, so that the next record starts a new one.
fn fill_segment(log: &Log) {
    commit(log, SEGMENT_BYTES as usize);
}

fn change_codec(store: &Store, number: u32) {
    store.prefer(&Arc::new(orders(number)));
}

fn in_use(store: &Store) -> Option<Vec<u32>> {
    let codecs = store.codecs_in_use(&orders(0)).unwrap();
    codecs.map(|codecs| codecs.into_iter().map(CodecNumber::get).collect())
}

#[test]
fn a_codec_is_needed_until_retention_has_taken_its_last_segment() {
    let bench = Bench::new(1);
    let store = bench.open();
    assert_eq!(in_use(&store), Some(vec![]), "a topic without a directory");
    let log = store.log(&orders(1), p(0)).unwrap();
    commit(&log, 10);
    change_codec(&store, 70_000);
    fill_segment(&log);
    change_codec(&store, 2);
    commit(&log, 10);
    commit(&store.log(&orders(3), p(2)).unwrap(), 10);

    assert_eq!(in_use(&store), Some(vec![1, 2, 3, 70_000]));
    store.close().unwrap();
    let store = bench.open();
    assert_eq!(in_use(&store), Some(vec![1, 2, 3, 70_000]), "no log is open");
    assert_eq!(store.counts().open_logs, 0);

    let log = store.log(&orders(2), p(0)).unwrap();
    log.set_retention(Arc::new(Newest));
    log.sweep(None).unwrap();
    assert_eq!(in_use(&store), Some(vec![2, 3]));
}

#[test]
fn a_sealed_segment_is_read_once() {
    let bench = Bench::new(1);
    let store = bench.open();
    let log = store.log(&orders(1), p(0)).unwrap();
    fill_segment(&log);
    change_codec(&store, 2);
    commit(&log, 10);
    assert_eq!(in_use(&store), Some(vec![1, 2]));

    bench.disk.take_calls();
    assert_eq!(in_use(&store), Some(vec![1, 2]));

    assert_eq!(bench.disk.count_on(CallKind::Open, FIRST_SEGMENT), 0);
}

#[test]
fn nothing_is_known_while_appended_records_wait_for_a_commit() {
    let bench = Bench::new(1);
    let runtime = bench.runtime();
    let store = Store::open(&runtime, Path::new(DATA), StoreOptions::default()).unwrap();
    let log = store.log(&orders(1), p(0)).unwrap();
    log.append(&Batch::of(b"", b"x")).unwrap();
    bench.clock.advance(TICK);
    runtime.run_due();
    change_codec(&store, 2);

    assert_eq!(in_use(&store), None);
    log.commit(Batch::new()).unwrap();
    assert_eq!(in_use(&store), Some(vec![1]));
}

#[test]
fn damage_hides_the_codec_of_its_own_frame_alone() {
    let bench = Bench::new(1);
    let store = bench.open();
    let log = store.log(&orders(1), p(0)).unwrap();
    for codec in [3, 4, 5] {
        commit(&log, 10);
        change_codec(&store, codec);
    }
    fill_segment(&log);
    store.close().unwrap();
    let second = bench.disk.contents(FIRST_SEGMENT).unwrap();
    let second = header(&second, 0).frame_len() as usize;

    // Damage the stored length, so that there is no header at the position that it gives.
    bench.disk.alter(FIRST_SEGMENT, |bytes| bytes[second + 21] ^= 1);

    assert_eq!(in_use(&bench.open()), Some(vec![1, 4, 5]));
}

#[test]
fn a_frame_of_a_newer_format_may_need_any_codec() {
    let bench = Bench::new(1);
    let store = bench.open();
    let log = store.log(&orders(1), p(0)).unwrap();
    commit(&log, 10);
    fill_segment(&log);
    store.close().unwrap();

    bench.disk.alter(FIRST_SEGMENT, |bytes| {
        let mut newer = FrameHeader { flags: 1 << 5, ..header(bytes, 0) };
        newer.crc = newer.crc_with(&bytes[HEADER_LEN..newer.frame_len() as usize]);
        bytes[..HEADER_LEN].copy_from_slice(&newer.encode());
    });

    assert_eq!(in_use(&bench.open()), None);
}

#[test]
fn a_topic_that_is_gone_needs_nothing_that_could_be_said() {
    let bench = Bench::new(1);
    let store = bench.open();
    commit(&store.log(&orders(1), p(0)).unwrap(), 10);
    store.delete_topic("orders", orders(1).incarnation).unwrap();
    assert_eq!(in_use(&store), None);
    store.close().unwrap();
    assert!(matches!(store.codecs_in_use(&orders(1)), Err(Error::Closed)));
}

fn header(bytes: &[u8], at: usize) -> FrameHeader {
    FrameHeader::decode(bytes[at..].first_chunk().unwrap()).unwrap()
}
