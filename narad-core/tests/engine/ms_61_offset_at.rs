//! MS-61: finding the first record at or after a given time.

use std::{collections::BTreeSet, path::Path, time::Duration};

use narad_core::{
    clock::Clock,
    format::Batch,
    internal::{HEADER_LEN, testkit::CallKind},
    log::{Log, OffsetAt},
    plugin::{RetentionDecision, RetentionPolicy, RetentionView},
};

use crate::write_path::{Bench, offset, options, segment_path, segments_of};

const SECOND: Duration = Duration::from_secs(1);

/// Commits `count` records, one a second, each with 1000 bytes. Returns the time of the first one.
fn commit_by_the_second(bench: &Bench, log: &Log, count: u64) -> i64 {
    let start = bench.clock.unix_ms();
    for _ in 0..count {
        log.commit(Batch::of(b"k", &[7; 1000])).unwrap();
        bench.clock.advance(SECOND);
    }
    start
}

/// Checks the answer for the time of each record, and for the milliseconds around it. `readable` has the offsets that
/// can be read, and record `n` was committed at second `n`.
fn assert_finds(log: &Log, start: i64, readable: &[u64], end: u64) {
    for at in 0..=end {
        for (time, first) in [(0, at), (1, at + 1), (999, at + 1)] {
            let unix_ms = start + at as i64 * 1000 + time;
            let expected = readable.iter().copied().find(|&readable| readable >= first);
            let found = log.offset_at(unix_ms).unwrap();
            // Damaged records after the last older one may be new enough.
            let older = readable.iter().rfind(|&&readable| readable < first);
            let answer = older.map_or(log.oldest_offset().get(), |older| older + 1).min(end);
            assert_eq!(found.offset, offset(answer), "{time} ms after second {at}");
            assert_eq!(found.committed_at_ms, expected.map(|record| start + record as i64 * 1000));
        }
    }
}

#[test]
fn ms_61_the_first_record_since_a_time_is_found() {
    let bench = Bench::new(1);
    let log = bench.open_with(segments_of(5000));
    let empty = log.offset_at(0).unwrap();
    assert_eq!((empty.offset, empty.committed_at_ms), (offset(0), None));
    let start = commit_by_the_second(&bench, &log, 40);
    assert!(log.stats().segments > 5);
    let all: Vec<u64> = (0..40).collect();
    assert_finds(&log, start, &all, 40);
    assert_eq!(log.offset_at(i64::MIN).unwrap().offset, offset(0));
    assert_eq!(log.offset_at(i64::MAX).unwrap().offset, offset(40));
    log.close().unwrap();
    assert!(log.offset_at(start).is_err());
    assert_finds(&bench.open(), start, &all, 40);
}

#[test]
fn ms_61_of_records_with_one_time_the_first_is_found() {
    let bench = Bench::new(1);
    let log = bench.open_with(segments_of(5000));
    commit_by_the_second(&bench, &log, 7);
    let noon = bench.clock.unix_ms();
    for _ in 0..20 {
        log.commit([(b"k", [7; 1000]); 2].into_iter().collect()).unwrap();
    }
    bench.clock.advance(SECOND);
    commit_by_the_second(&bench, &log, 7);
    for unix_ms in [noon - 999, noon] {
        assert_eq!(log.offset_at(unix_ms).unwrap().offset, offset(7));
    }
    assert_eq!(log.offset_at(noon + 1).unwrap().offset, offset(47));
}

#[test]
fn ms_61_the_search_reads_a_small_part_of_the_log() {
    const RECORDS: u64 = 4000;
    let bench = Bench::new(1);
    let log = bench.open_with(segments_of(20_000));
    let start = commit_by_the_second(&bench, &log, RECORDS);
    log.close().unwrap();
    let log = bench.open_with(segments_of(20_000));
    let segments = log.stats().segments;
    assert!(segments >= 190, "{segments}");
    for second in [0, 17, 1234, 2000, 3999] {
        bench.disk.take_calls();

        let found = log.offset_at(start + second * 1000).unwrap();

        assert_eq!(found.offset, offset(second as u64));
        let reads: Vec<_> =
            bench.disk.take_calls().into_iter().filter(|call| call.kind == CallKind::Read).collect();
        let files: BTreeSet<&Path> = reads.iter().map(|call| &*call.path).collect();
        // 2^8 is more than the number of segments, and one more is read to its end.
        assert!(files.len() <= 9 && reads.len() <= 60, "{} files, {} reads", files.len(), reads.len());
    }
}

#[test]
fn ms_61_a_search_leads_to_damaged_records_that_may_be_new_enough() {
    let bench = Bench::new(1);
    let log = bench.open_with(segments_of(5000));
    let start = commit_by_the_second(&bench, &log, 40);
    log.close().unwrap();
    let bases = bench.segments();
    assert!(bases.len() > 7, "{bases:?}");
    let frame = bench.segment(0).unwrap().len() / bases[1] as usize;
    let spoil = |segment: usize, record: usize| {
        bench.disk.alter(segment_path(bases[segment]), |bytes| bytes[record * frame + HEADER_LEN + 50] ^= 1);
        bases[segment] + record as u64
    };
    let whole =
        |segment: usize| (0..(bases[segment + 1] - bases[segment]) as usize).map(move |n| (segment, n));
    // The first record of a segment, one in the middle, and all records of two segments in a row.
    let damaged: BTreeSet<u64> =
        [(1, 0), (2, 2)].into_iter().chain(whole(4)).chain(whole(5)).map(|(at, n)| spoil(at, n)).collect();
    let readable: Vec<u64> = (0..40).filter(|record| !damaged.contains(record)).collect();
    assert_finds(&bench.open_with(segments_of(5000)), start, &readable, 40);
}

/// Expires this many segments.
#[derive(Debug)]
struct Oldest(usize);

impl RetentionPolicy for Oldest {
    fn name(&self) -> &str {
        "oldest"
    }

    fn roll_age(&self) -> Option<Duration> {
        None
    }

    fn decide(&self, _: &RetentionView<'_>) -> RetentionDecision {
        RetentionDecision::expire(self.0, "test")
    }
}

#[test]
fn ms_61_deleted_segments_and_gaps_do_no_harm() {
    let bench = Bench::new(1);
    let mut options = segments_of(5000);
    options.retention = std::sync::Arc::new(Oldest(3));
    let log = bench.open_with(options);
    let start = commit_by_the_second(&bench, &log, 40);
    log.sweep(None).unwrap();
    let oldest = log.oldest_offset().get();
    assert!(oldest > 5);
    let kept: Vec<u64> = (oldest..40).collect();
    assert_finds(&log, start, &kept, 40);
    log.close().unwrap();

    // After an accepted loss, the next segment begins far behind the one before.
    let far = 1 << 32;
    bench.disk.plant(segment_path(far), []);
    let log = bench.open_with(segments_of(5000));
    let later = bench.clock.unix_ms();
    assert_eq!(log.commit(Batch::of(b"k", b"after the gap")).unwrap().start, offset(far));
    assert_finds_after_gap(&log, start, later, far);
}

fn assert_finds_after_gap(log: &Log, start: i64, later: i64, far: u64) {
    for (unix_ms, expected) in [(start + 39_000, 39), (start + 39_001, 40), (later, 40), (later + 1, far + 1)]
    {
        assert_eq!(log.offset_at(unix_ms).unwrap().offset, offset(expected), "{}", unix_ms - start);
    }
}

#[test]
fn ms_61_where_times_decrease_the_answer_follows_an_older_record() {
    let bench = Bench::new(1);
    let start = commit_by_the_second(&bench, &bench.open_with(segments_of(5000)), 10);
    // The clock was a day ahead for ten records, and was then put right.
    bench.disk.crash_process();
    bench.clock.set_unix_ms(start + 86_400_000);
    commit_by_the_second(&bench, &bench.open_with(segments_of(5000)), 10);
    bench.disk.crash_process();
    bench.clock.set_unix_ms(start + 20_000);
    let log = bench.open_with(segments_of(5000));
    commit_by_the_second(&bench, &log, 10);

    let time = |record: u64| log.read(offset(record)).unwrap().committed_at_ms;
    assert!(time(20) < time(19));
    for second in 0..60 {
        let unix_ms = start + second * 1000;
        let OffsetAt { offset: found, committed_at_ms, .. } = log.offset_at(unix_ms).unwrap();
        let before = found.get().checked_sub(1).map(time);
        assert!(before.is_none_or(|before| before < unix_ms), "second {second}: {found}");
        match committed_at_ms {
            Some(committed) => assert!(committed >= unix_ms && committed == time(found.get())),
            None => assert_eq!(found, log.high_watermark()),
        }
    }
}

#[test]
fn ms_61_a_record_that_is_not_committed_is_not_found() {
    let bench = Bench::new(1);
    let log = bench.open_with(options());
    let start = commit_by_the_second(&bench, &log, 3);
    log.append(&Batch::of(b"k", b"not yet")).unwrap();
    bench.pass(SECOND);
    assert_eq!(log.offset_at(start + 2001).unwrap().offset, offset(3));
    assert_eq!(log.offset_at(start + 2001).unwrap().committed_at_ms, None);
}
