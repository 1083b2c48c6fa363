//! RD: reads of committed records.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use narad_core::{
    Error,
    format::{Batch, CodecNumber},
    internal::testkit::{CallKind, Failure, Fault},
    log::{Log, LogOptions},
    plugin::{Codec, FrameContext, PluginError},
    runtime::{Runtime, RuntimeOptions},
};

use crate::{
    common::{self, offset, options},
    disk::{DIR, Made, Rig, Said, none, payload, read_all, say, segment},
};

/// Stores records unchanged, and counts the frames that it decodes.
#[derive(Debug, Default)]
struct Counting(AtomicUsize);

impl Codec for Counting {
    fn number(&self) -> CodecNumber {
        CodecNumber::new(2000).unwrap()
    }
    fn name(&self) -> &str {
        "counting"
    }
    fn encode(&self, _: &FrameContext<'_>, raw: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        out.extend_from_slice(raw);
        Ok(())
    }
    fn decode(&self, _: &FrameContext<'_>, stored: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        self.0.fetch_add(1, Ordering::Relaxed);
        out.extend_from_slice(stored);
        Ok(())
    }
}

/// Returns a runtime without a frame cache.
fn uncached(rig: &Rig) -> Runtime {
    let mut options = RuntimeOptions::default();
    options.disk = Arc::new(rig.disk.clone());
    options.clock = Arc::new(rig.clock.clone());
    options.cache_bytes = 0;
    Runtime::new(options)
}

#[test]
fn rd_01_every_decode_checks_the_crc_again() {
    let made = Made::frames(&*none(), 0, &[2, 2, 2], 40);
    let rig = Rig::with([(0, &made.bytes[..])]);
    let log = Log::open(&uncached(&rig), DIR.as_ref(), options()).unwrap();
    for at in 0..6 {
        assert_eq!(say(&log, at), Said::Record(made.truth[&at].clone()));
    }
    let body = made.body(1);
    rig.disk.alter(segment(0), |bytes| bytes[body.end - 1] ^= 1);
    for at in 0..6 {
        let expected = if at / 2 == 1 { Said::Corrupt } else { Said::Record(made.truth[&at].clone()) };
        assert_eq!(say(&log, at), expected, "{at}");
    }
}

#[test]
fn rd_01_a_bit_flipped_on_the_way_is_never_served() {
    let made = Made::frames(&*none(), 0, &[2, 2, 2], 40);
    let rig = Rig::with([(0, &made.bytes[..])]);
    let log = Log::open(&uncached(&rig), DIR.as_ref(), options()).unwrap();
    for at in 0..6 {
        rig.disk.inject(Fault::flip_bit(CallKind::Read).named("*.log"));
        let said = say(&log, at);
        assert!(said == Said::Corrupt || said == Said::Record(made.truth[&at].clone()), "{at}: {said:?}");
        rig.disk.clear_faults();
    }
}

#[test]
fn rd_02_a_closed_log_answers_closed_and_nothing_else() {
    let sealed = Made::frames(&*none(), 10, &[2, 2], 40);
    let active = Made::frames(&*none(), 14, &[2], 40);
    let rig = Rig::with([(10, &sealed.bytes[..]), (14, &active.bytes[..])]);
    let log = rig.open();
    read_all(&log);
    log.close().unwrap();
    for at in [0, 9, 10, 13, 14, 15, 16, 1000] {
        assert!(matches!(log.read(offset(at)), Err(Error::Closed)), "{at}");
        assert!(matches!(log.read_batch(offset(at), 10, 1000), Err(Error::Closed)), "{at}");
        assert!(matches!(log.read_batch(offset(at), 0, 0), Err(Error::Closed)), "{at}");
    }
    assert_eq!(rig.disk.open_files(), 0);
}

#[test]
fn rd_03_a_record_is_a_view_into_its_frame() {
    let made = Made::frames(&*none(), 0, &[3], 40);
    let rig = Rig::with([(0, &made.bytes[..])]);
    let log = rig.open();
    let batch = log.read_batch(offset(0), 10, 10_000).unwrap();
    let address = |n: usize| batch.records[n].payload.as_ptr() as usize;
    // The bytes between two payloads: length prefix, version, key length, key and commit time.
    let stride = 4 + 1 + 1 + 1 + 8 + batch.records[0].payload.len();
    assert_eq!((address(1) - address(0), address(2) - address(1)), (stride, stride));
    let key = batch.records[1].key.as_ptr() as usize;
    assert_eq!(address(1) - key, 1 + 8);
}

#[test]
fn rd_04_a_tail_reader_needs_neither_disk_nor_decode() {
    let codec = Arc::new(Counting::default());
    let rig = Rig::new();
    let log = rig.open_with(LogOptions::new("test", codec.clone()));
    log.commit(Batch::of(b"", b"0")).unwrap();
    say(&log, 0);
    let before = codec.0.load(Ordering::Relaxed);
    for at in 1..20 {
        log.commit(Batch::of(b"", &payload(at, 50))).unwrap();
        rig.disk.take_calls();
        assert_eq!(say(&log, at), Said::Record(payload(at, 50)));
        assert_eq!(rig.disk.take_calls(), [], "{at} came from memory");
    }
    assert_eq!(codec.0.load(Ordering::Relaxed), before);
}

#[test]
fn rd_04_records_without_readers_do_not_enter_the_cache() {
    let rig = Rig::new();
    let log = rig.open();
    for at in 0..3 {
        log.commit(Batch::of(b"", &payload(at, 50))).unwrap();
    }
    rig.disk.take_calls();
    say(&log, 1);
    assert!(rig.disk.count(CallKind::Read) > 0);
}

#[test]
fn rd_04_a_failed_commit_leaves_nothing_in_the_cache() {
    let rig = Rig::new();
    let log = rig.open();
    log.commit(Batch::of(b"", b"0")).unwrap();
    say(&log, 0);
    rig.disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace));
    assert!(log.commit(Batch::of(b"", b"refused")).is_err());
    assert_eq!(say(&log, 1), Said::NotYet);
    log.commit(Batch::of(b"", b"taken")).unwrap();
    assert_eq!(say(&log, 1), Said::Record(b"taken".to_vec()));
}

#[test]
fn rd_05_a_batch_read_decodes_each_frame_once() {
    let codec = Arc::new(Counting::default());
    let made = Made::frames(&*codec, 0, &[5, 5, 5, 5], 30);
    let rig = Rig::with([(0, &made.bytes[..])]);
    let log = Log::open(&uncached(&rig), DIR.as_ref(), {
        let mut options = LogOptions::new("test", codec.clone());
        options.readable = common::codecs();
        options
    })
    .unwrap();
    codec.0.store(0, Ordering::Relaxed);
    let batch = log.read_batch(offset(2), 16, 1 << 20).unwrap();
    assert_eq!(batch.records.len(), 16);
    assert_eq!(codec.0.load(Ordering::Relaxed), 4);
}

#[test]
fn rd_05_a_batch_keeps_to_its_bounds() {
    let made = Made::frames(&*none(), 0, &[5, 5], 30);
    let rig = Rig::with([(0, &made.bytes[..])]);
    let log = rig.open();
    let count = |from, records, bytes| {
        let batch = log.read_batch(offset(from), records, bytes).unwrap();
        assert_eq!(batch.next.get(), from + batch.records.len() as u64);
        batch.records.len()
    };
    let each = 1 + 30;
    assert_eq!(count(0, 3, 10_000), 3);
    assert_eq!(count(0, 100, 4 * each), 4);
    assert_eq!(count(0, 100, 4 * each + 1), 4);
    assert_eq!(count(0, 100, 7 * each), 7, "across frames");
    assert_eq!(count(0, 100, 0), 1, "one record at least");
    assert_eq!(count(0, 0, 10_000), 0);
    assert_eq!(count(10, 100, 10_000), 0, "at the high watermark");
    assert_eq!(count(7, usize::MAX, usize::MAX), 3);
}

#[test]
fn rd_05_empty_keys_and_payloads_end_no_scan() {
    let rig = Rig::new();
    let log = rig.open();
    log.commit([(b"", b""), (b"", b"")].into_iter().collect()).unwrap();
    log.commit(Batch::of(b"", b"last")).unwrap();
    let (records, lost) = read_all(&log);
    assert_eq!((records.len(), lost.len()), (3, 0));
    assert_eq!(records[&1], b"");
}

#[test]
fn rd_expired_and_not_yet_are_told_apart() {
    let made = Made::frames(&*none(), 100, &[2], 30);
    let rig = Rig::with([(100, &made.bytes[..])]);
    let log = rig.open();
    for at in [0, 99] {
        assert!(matches!(log.read(offset(at)), Err(Error::Expired { oldest, .. }) if oldest == offset(100)));
        assert!(matches!(log.read_batch(offset(at), 1, 1), Err(Error::Expired { .. })));
    }
    for at in [102, 103, i64::MAX as u64] {
        assert!(matches!(log.read(offset(at)), Err(Error::NotYet { .. })));
    }
}

/// Returns the result of a call that finishes at once, as on a runtime driven by hand.
fn at_once<T>(call: impl Future<Output = T>) -> T {
    use std::task::{Context, Poll, Waker};
    match std::pin::pin!(call).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => panic!("it waits"),
    }
}

#[test]
fn rd_an_async_read_of_what_is_in_memory_answers_as_much_as_any_other() {
    let rig = Rig::new();
    let log = rig.open();
    for count in [1000, 3] {
        let batch: Batch = (0..count).map(|at| (b"k", payload(at, 20))).collect();
        log.commit(batch).unwrap();
    }
    for from in [0, 400, 998, 1000, 1003] {
        for most in [1, 2, 600, 4096] {
            let blocking = log.read_batch(offset(from), most, 1 << 20).unwrap();
            let read = at_once(log.read_batch_async(offset(from), most, 1 << 20)).unwrap();
            assert_eq!(
                (read.records.len(), read.next),
                (blocking.records.len(), blocking.next),
                "{from} {most}"
            );
            let left = usize::try_from(1003 - from).unwrap();
            assert_eq!(read.records.len(), most.min(left), "{from} {most}");
        }
    }
}

/// Returns frames with these record counts and `len` bytes per record in a sealed segment, followed by an active one.
fn sealed(codec: &dyn Codec, counts: &[u64], len: usize) -> (Rig, Made) {
    let made = Made::frames(codec, 0, counts, len);
    let end = counts.iter().sum();
    let active = Made::frames(codec, end, &[1], len);
    (Rig::with([(0, &made.bytes[..]), (end, &active.bytes[..])]), made)
}

/// Reads everything up to `end`, a few records at a time.
fn read_through(log: &Log, end: u64, records: usize, truth: &Made) {
    let mut from = offset(0);
    while from < offset(end) {
        let batch = log.read_batch(from, records, 1 << 20).unwrap();
        for record in batch.records.iter().filter(|record| record.offset < offset(end)) {
            assert_eq!(truth.truth[&record.offset.get()], record.payload);
        }
        from = batch.next;
    }
}

#[test]
fn rd_05_who_reads_a_sealed_segment_from_its_start_reads_its_bytes_once() {
    for (counts, len) in
        [(vec![1; 3000], 300), (vec![8; 100], 1000), (vec![64; 20], 1000), (vec![1000; 3], 500)]
    {
        let (rig, made) = sealed(&*none(), &counts, len);
        let log = rig.open();
        rig.disk.take_calls();
        let end = counts.iter().sum::<u64>();
        read_through(&log, end, usize::MAX, &made);
        let reads = rig.disk.take_calls().into_iter().filter(|call| call.kind == CallKind::Read);
        let asked: u64 = reads.map(|call| call.bytes).sum();
        let bytes = made.bytes.len() as u64;
        assert!(asked < bytes + bytes / 3, "{asked} bytes asked for, and there are {bytes}");
    }
}

#[test]
fn rd_05_small_frames_are_read_together_and_as_many_as_are_wanted() {
    let codec = Arc::new(Counting::default());
    let (rig, made) = sealed(&*codec, &[1; 100], 30);
    let options = || {
        let mut options = LogOptions::new("test", codec.clone());
        options.readable = common::codecs();
        options
    };
    let log = rig.open_with(options());
    codec.0.store(0, Ordering::Relaxed);
    assert_eq!(log.read_batch(offset(0), 10, 1 << 20).unwrap().records.len(), 10);
    assert_eq!(codec.0.load(Ordering::Relaxed), 10, "no more than were wanted");
    read_through(&log, 100, 7, &made);
    assert!(codec.0.load(Ordering::Relaxed) <= 101);
    let before = (codec.0.load(Ordering::Relaxed), rig.runtime.cache_stats());
    read_through(&log, 100, 7, &made);
    let stats = rig.runtime.cache_stats();
    assert_eq!(codec.0.load(Ordering::Relaxed), before.0, "the second time from memory");
    assert!(stats.hits > before.1.hits && stats.misses == before.1.misses, "{stats:?}");
    assert!(stats.bytes > 0);
    // If records are read one at a time, frames are not joined.
    drop(log);
    let log = Log::open(&uncached(&rig), DIR.as_ref(), options()).unwrap();
    codec.0.store(0, Ordering::Relaxed);
    say(&log, 50);
    assert_eq!(codec.0.load(Ordering::Relaxed), 1);
}

#[test]
fn rd_05_no_frame_above_the_high_watermark_is_taken_along() {
    let codec = Arc::new(Counting::default());
    let made = Made::frames(&*codec, 0, &[1; 10], 30);
    let rig = Rig::with([(0, &made.bytes[..])]);
    rig.disk.plant(format!("{DIR}/hwm"), 6u64.to_be_bytes());
    let mut options = LogOptions::new("test", codec.clone());
    options.readable = common::codecs();
    let log = rig.open_with(options);
    codec.0.store(0, Ordering::Relaxed);
    assert_eq!(log.read_batch(offset(0), 100, 1 << 20).unwrap().records.len(), 6);
    assert_eq!(codec.0.load(Ordering::Relaxed), 6);
}

#[test]
fn rd_05_damage_among_small_frames_costs_its_own_records() {
    let (rig, made) = sealed(&*none(), &[1; 50], 30);
    for at in [0, 17, 49] {
        let rig = Rig::on(rig.disk.fork(), rig.clock.clone());
        let end = made.body(at).end;
        rig.disk.alter(segment(0), |bytes| bytes[end - 1] ^= 1);
        let log = rig.open();
        let (records, lost) = read_all(&log);
        assert_eq!(records.len(), 50, "{at}: all but one, and that of the active segment");
        assert_eq!(lost, [at as u64]);
    }
}

#[test]
fn rd_05_a_batch_of_unreadable_records_ends_soon() {
    let made = Made::frames(&Counting::default(), 0, &[1; 2500], 30);
    let log = Rig::with([(0, &made.bytes[..])]).open();
    let (mut next, mut reads) = (0, 0);
    while next < 2500 {
        let batch = log.salvage(offset(next), 100, 1 << 20).unwrap();
        assert!(batch.unreadable.len() <= 1000 && batch.next > offset(next));
        (next, reads) = (batch.next.get(), reads + 1);
    }
    assert_eq!(reads, 3);
}

/// Reads 500 records from each of 40 logs in turn, `at_once` at a time, with a cache of 1 MiB. Returns how often a log
/// had to read its file, on average.
fn misses_in_turns(records_in_a_frame: u64, at_once: usize) -> u64 {
    let mut settings = RuntimeOptions::default();
    (settings.disk, settings.cache_bytes) = (Arc::new(Rig::new().disk.clone()), 1 << 20);
    let runtime = Runtime::new(settings);
    let open =
        |number| Log::open(&runtime, format!("/log-{number}").as_ref(), LogOptions::new("test", none()));
    let logs: Vec<_> = (0..40).map(|number| open(number).unwrap()).collect();
    for (log, number) in logs.iter().zip(0..) {
        for first in (0..500).filter(|at| at % records_in_a_frame == 0) {
            let records = (first..first + records_in_a_frame).map(|at| (b"", payload(at + number, 150)));
            log.commit(records.collect::<Batch>()).unwrap();
        }
    }
    for from in (0..500).step_by(at_once) {
        for (log, number) in logs.iter().zip(0..) {
            let records = match at_once {
                1 => vec![log.read(offset(from)).unwrap()],
                _ => log.read_batch(offset(from), at_once, usize::MAX).unwrap().records,
            };
            let got: Vec<_> =
                records.iter().map(|record| (record.offset.get(), record.payload.to_vec())).collect();
            assert_eq!(got, Vec::from_iter((from..).take(at_once).map(|at| (at, payload(at + number, 150)))));
        }
    }
    assert!(runtime.cache_stats().bytes <= 1 << 20);
    runtime.cache_stats().misses / 40
}

#[test]
fn rd_04_readers_that_take_turns_do_not_read_a_frame_for_each_record() {
    for (records_in_a_frame, at_once) in [(500, 1), (500, 2), (250, 1), (1, 1), (1, 2)] {
        let misses = misses_in_turns(records_in_a_frame, at_once);
        assert!(misses <= 20, "{misses} with frames of {records_in_a_frame}, {at_once} at a time");
    }
}

#[test]
fn rd_04_a_frame_that_is_too_large_for_the_cache_is_not_read_for_each_record() {
    let mut settings = RuntimeOptions::default();
    (settings.disk, settings.cache_bytes) = (Arc::new(Rig::new().disk.clone()), 100_000);
    let runtime = Runtime::new(settings);
    let log = Log::open(&runtime, "/large".as_ref(), LogOptions::new("test", none())).unwrap();
    log.commit((0..1000).map(|at| (b"", payload(at, 150))).collect::<Batch>()).unwrap();
    for at in 0..1000 {
        assert_eq!(log.read(offset(at)).unwrap().payload, payload(at, 150));
    }
    assert!(runtime.cache_stats().misses <= 8, "{:?}", runtime.cache_stats());
}

#[test]
fn rd_04_a_consumer_reads_each_large_frame_of_an_old_segment_once() {
    let parts = [0, 10].map(|base| Made::frames(&*none(), base, &[1; 10], 200_000));
    let rig = Rig::with(parts.iter().map(|made| (made.frames[0].offsets.start, &made.bytes[..])));
    let log = Log::open(&uncached(&rig), DIR.as_ref(), LogOptions::new("test", none())).unwrap();
    rig.disk.take_calls();

    (0..10).for_each(|at| assert_eq!(log.read(offset(at)).unwrap().payload, payload(at, 200_000)));

    let reads = rig.disk.take_calls().into_iter().filter(|call| call.kind == CallKind::Read);
    let bytes: u64 = reads.map(|call| call.bytes).sum();
    assert!(bytes < 2_400_000, "{bytes}");
}

#[test]
fn rd_04_the_last_64_segments_that_were_read_keep_their_index_for_a_minute() {
    let parts: Vec<_> = (0..66).map(|n| Made::frames(&*none(), 10 * n, &[1; 10], 20_000)).collect();
    let rig = Rig::with(parts.iter().map(|made| (made.frames[0].offsets.start, &made.bytes[..])));
    let log = Log::open(&uncached(&rig), DIR.as_ref(), LogOptions::new("test", none())).unwrap();
    let scans = |part: u64| {
        rig.disk.take_calls();
        assert_eq!(log.read(offset(10 * part + 8)).unwrap().payload, payload(10 * part + 8, 20_000));
        let reads = rig.disk.take_calls().into_iter().filter(|call| call.kind == CallKind::Read);
        reads.map(|call| call.bytes).sum::<u64>() > 100_000
    };
    let sweep_after = |seconds| {
        rig.clock.advance(std::time::Duration::from_secs(seconds));
        log.sweep(None).unwrap();
    };
    assert!((0..65).all(scans));
    for _ in 0..2 {
        sweep_after(59);
        assert!(!(1..65).any(scans));
    }
    assert!(scans(0), "there were too many");
    sweep_after(61);
    assert_eq!([63, 0].map(scans), [true, false], "the latest stays");
}
