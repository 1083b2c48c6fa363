//! RD-06: the stored index of a sealed segment saves the scan, and never changes a result.

use std::{path::PathBuf, time::Duration};

use narad_core::{
    Error,
    clock::Clock,
    disk::Disk,
    format::Batch,
    internal::{
        FrameHeader, HEADER_LEN,
        testkit::{CallKind, Failure, Fault},
    },
    log::{Log, LogOptions},
    testkit::Survival,
};

use crate::{
    common::{offset, options},
    disk::{COMMITTED_MS, Rig, frame, none, segment},
    keyed::{fork, latest, names},
};

const MIB: u64 = 1 << 20;
/// With this payload, a frame of one record has 4,096 bytes.
const PAYLOAD: usize = 4096 - HEADER_LEN - 15;
/// The number of such frames in a segment of [`two_mib`].
const FRAMES: u64 = 512;

fn segments_of(bytes: u64) -> LogOptions {
    let mut options = options();
    options.segment_bytes = bytes;
    options.prepare_segments = false;
    options.may_truncate = true;
    options
}

fn two_mib() -> LogOptions {
    segments_of(2 * MIB)
}

fn index(base: u64) -> PathBuf {
    segment(base).with_extension("index")
}

fn payload(at: u64) -> Vec<u8> {
    let mut payload = vec![7; PAYLOAD];
    payload[..8].copy_from_slice(&at.to_be_bytes());
    payload
}

/// Commits `frames` frames of `records` records. Frame `n` gets the time [`time_of`]`(n)`.
fn commit(rig: &Rig, log: &Log, frames: u64, records: u64) {
    for _ in 0..frames {
        let first = log.high_watermark().get();
        rig.clock.set_unix_ms(time_of(first / records));
        log.commit((first..first + records).map(|at| (b"k", payload(at))).collect()).unwrap();
    }
}

fn time_of(frame: u64) -> i64 {
    COMMITTED_MS + 1000 * frame as i64
}

/// Returns a closed log with two sealed segments of [`two_mib`], and one more record.
fn two_segments() -> Rig {
    let rig = Rig::new();
    let log = rig.open_with(two_mib());
    commit(&rig, &log, 2 * FRAMES + 1, 1);
    log.close().unwrap();
    rig
}

/// Opens a copy of the log, and returns the bytes that `work` reads then.
fn bytes_read(rig: &Rig, options: LogOptions, work: impl FnOnce(&Log)) -> u64 {
    let rig = fork(rig);
    let log = rig.open_with(options);
    rig.disk.take_calls();
    work(&log);
    rig.disk.take_calls().iter().filter(|call| call.kind == CallKind::Read).map(|call| call.bytes).sum()
}

fn assert_reads(log: &Log, at: u64) {
    assert!(log.read(offset(at)).unwrap().payload == payload(at), "record {at}");
}

/// Returns the bytes that a start reads for the last record of the first segment of [`two_mib`].
fn cost_of_last(rig: &Rig) -> u64 {
    bytes_read(rig, two_mib(), |log| assert_reads(log, FRAMES - 1))
}

/// Changes an index, and gives it a valid checksum again.
fn forge(rig: &Rig, base: u64, change: impl FnOnce(&mut Vec<u8>)) {
    rig.disk.alter(index(base), |bytes| {
        bytes.truncate(bytes.len() - 4);
        change(bytes);
        bytes.extend(crc32c::crc32c(bytes).to_be_bytes());
    });
}

#[test]
fn rd_06_the_end_of_an_old_segment_costs_less_than_a_mebibyte_by_offset_and_by_time() {
    for (mib, records) in [(64, 4), (8, 1), (8, 64)] {
        let rig = Rig::new();
        let log = rig.open_with(segments_of(mib * MIB));
        let frames = (mib * MIB).div_ceil(HEADER_LEN as u64 + records * (4096 - HEADER_LEN as u64));
        commit(&rig, &log, frames + 3, records);
        log.close().unwrap();

        let by_offset = bytes_read(&rig, options(), |log| assert_reads(log, frames * records - 1));
        let by_time = bytes_read(&rig, options(), |log| {
            assert_eq!(log.offset_at(time_of(frames - 1)).unwrap().offset, offset((frames - 1) * records));
        });

        println!("{mib} MiB, {records} records a frame: {by_offset} bytes by offset, {by_time} by time");
        assert!(rig.disk.contents(segment(frames * records)).is_some(), "the next segment begins there");
        assert!(by_offset < MIB / 2 && by_time < MIB, "{mib}, {records}: {by_offset}, {by_time}");
    }
}

#[test]
fn rd_06_a_search_reads_no_frame_of_other_sealed_segments() {
    let rig = two_segments();
    let log = rig.open_with(two_mib());
    rig.disk.take_calls();

    assert_eq!(log.offset_at(time_of(300)).unwrap().offset, offset(300));

    assert_eq!(rig.disk.count_on(CallKind::Read, &format!("{FRAMES:020}.log")), 0);
}

#[test]
fn rd_06_a_segment_that_an_open_has_recovered_gets_times_too() {
    let rig = Rig::new();
    commit(&rig, &rig.open_with(two_mib()), FRAMES - 1, 1);
    rig.disk.crash_process();
    commit(&rig, &rig.open_with(two_mib()), 2, 1);
    rig.disk.crash_process();

    let bytes = bytes_read(&rig, two_mib(), |log| {
        assert_eq!(log.offset_at(time_of(65)).unwrap().offset, offset(65));
    });

    assert_eq!(rig.disk.contents(index(0)).unwrap()[32..40], time_of(0).to_be_bytes());
    assert!(bytes < MIB / 4, "{bytes}");
}

#[test]
fn rd_06_an_index_costs_no_sync_and_a_small_segment_has_none() {
    let syncs_of_a_roll = |bytes| {
        let rig = Rig::new();
        let log = rig.open_with(segments_of(bytes));
        commit(&rig, &log, bytes / 4096 - 1, 1);
        rig.disk.take_calls();
        commit(&rig, &log, 1, 1);
        (rig.disk.count(CallKind::SyncData), rig.disk.count(CallKind::SyncDir), names(&rig, "index").len())
    };

    assert_eq!(syncs_of_a_roll(MIB), (1, 1, 0));
    assert_eq!(syncs_of_a_roll(MIB + 4096), (1, 1, 1));
}

#[test]
fn rd_06_a_start_reads_no_index_and_a_reader_from_the_middle_on_reads_each_byte_about_once() {
    let rig = two_segments();
    rig.disk.take_calls();
    rig.open_with(two_mib()).close().unwrap();
    assert!(!rig.disk.take_calls().iter().any(|call| call.is_on("*.index")));

    let bytes = bytes_read(&rig, two_mib(), |log| {
        let records = log.records(offset(FRAMES / 2)).take(FRAMES as usize / 2).map(Result::unwrap);
        assert!(records.map(|record| record.payload).eq((FRAMES / 2..FRAMES).map(payload)));
    });

    assert!(bytes < MIB + MIB / 4, "{bytes}");
}

#[test]
fn rd_06_a_missing_or_damaged_index_costs_one_scan_and_the_next_sweep_stores_it_again() {
    let whole = two_segments();
    let damages: [fn(&Rig); 5] = [
        |rig| rig.disk.remove_file(&index(0)).unwrap(),
        |rig| rig.disk.alter(index(0), Vec::clear),
        |rig| rig.disk.alter(index(0), |bytes| bytes.truncate(500)),
        |rig| rig.disk.alter(index(0), |bytes| bytes[500] ^= 1),
        |rig| rig.disk.plant(index(0), rig.disk.contents(index(FRAMES)).unwrap()),
    ];
    for (number, damage) in damages.into_iter().enumerate() {
        let rig = fork(&whole);
        damage(&rig);
        assert!(cost_of_last(&rig) >= 2 * MIB, "damage {number}");

        let log = rig.open_with(two_mib());
        assert_eq!(log.offset_at(time_of(FRAMES - 1)).unwrap().offset, offset(FRAMES - 1));
        log.sweep(None).unwrap();
        rig.disk.take_calls();
        log.sweep(None).unwrap();

        assert_eq!(rig.disk.count(CallKind::Write), 0, "it is stored once");
        log.close().unwrap();
        assert!(cost_of_last(&rig) < MIB / 8, "damage {number}");
    }
}

#[test]
fn rd_06_an_index_with_wrong_content_and_a_valid_checksum_changes_no_result() {
    let whole = two_segments();
    // The time in the header, and each byte of the first entries.
    for (at, flip) in (32..72).flat_map(|at| [(at, 1), (at, 0x40)]) {
        let rig = fork(&whole);
        forge(&rig, FRAMES, |bytes| bytes[at] ^= flip);
        let log = rig.open_with(two_mib());

        for record in [FRAMES + 9, FRAMES + 5, 2 * FRAMES - 1, FRAMES - 2, FRAMES] {
            assert_eq!(log.offset_at(time_of(record)).unwrap().offset, offset(record), "byte {at}");
            assert_reads(&log, record);
        }
    }
}

/// Returns a log whose first segment had frames of 4 KiB when it got its index. Then `first` of them stayed, and the
/// others became one frame. Its payload has `inner` where frame 400 was, and the old frames after it.
fn with_frames_in_a_payload(first: usize, inner: Option<Vec<u8>>) -> Rig {
    let rig = two_segments();
    rig.disk.alter(segment(0), |bytes| {
        if let Some(inner) = inner {
            bytes[400 * 4096..401 * 4096].copy_from_slice(&inner);
        }
        let mut payloads = vec![&b"true"[..]; FRAMES as usize - first - 1];
        let before = frame(&*none(), first as u64, &[&payloads[..], &[&b""[..]]].concat()).len();
        payloads.push(&bytes[first * 4096 + before..]);
        let outer = frame(&*none(), first as u64, &payloads);
        bytes[first * 4096..].copy_from_slice(&outer);
    });
    rig
}

#[test]
fn rd_06_a_stale_index_never_leads_to_a_frame_in_a_payload() {
    let replaced_whole = with_frames_in_a_payload(0, None);
    let same_start = with_frames_in_a_payload(1, Some(frame(&*none(), 400, &[vec![9; PAYLOAD]])));

    for rig in [replaced_whole, same_start] {
        let there = &rig.disk.contents(segment(0)).unwrap()[400 * 4096..];
        assert_eq!(FrameHeader::decode(there.first_chunk().unwrap()).unwrap().base, offset(400));
        assert_eq!(rig.open_with(two_mib()).read(offset(400)).unwrap().payload, "true");
    }
}

#[test]
fn rd_06_damage_is_reported_as_without_an_index() {
    let indexed = two_segments();
    indexed.disk.alter(segment(0), |bytes| {
        bytes[100 * 4096 + 500] ^= 1;
        bytes[201 * 4096..203 * 4096].fill(0);
        bytes.copy_within(310 * 4096..311 * 4096, 301 * 4096);
    });
    let plain = fork(&indexed);
    plain.disk.remove_file(&index(0)).unwrap();

    for from in [99, 100, 101, 200, 202, 203, 300, 301, 302, 310] {
        let [with, without] = [&indexed, &plain].map(|rig| {
            let batch = fork(rig).open_with(two_mib()).salvage(offset(from), 3, 1 << 20).unwrap();
            (batch.records, batch.unreadable, batch.next)
        });

        assert!(with == without, "from {from}: {:?} and {:?} are lost", with.1, without.1);
    }
    let log = plain.open_with(two_mib());
    assert!(matches!(log.read(offset(100)), Err(Error::Corrupt { .. })));
    log.sweep(None).unwrap();
    assert_eq!(plain.disk.contents(index(0)), None, "a damaged segment gets none");
}

#[test]
fn rd_06_a_failing_index_fails_no_commit_no_read_and_no_trim() {
    for kind in [
        CallKind::Metadata,
        CallKind::Create,
        CallKind::Write,
        CallKind::Open,
        CallKind::Read,
        CallKind::Remove,
    ] {
        let rig = Rig::new();
        rig.disk.inject(Fault::fail(kind, Failure::Io).named("*.index").onwards());
        commit(&rig, &rig.open_with(two_mib()), FRAMES + 1, 1);
        rig.disk.crash_process();
        let fault = rig.disk.inject(Fault::fail(kind, Failure::Io).named("*.index").onwards());
        let log = rig.open_with(two_mib());

        assert_eq!(log.offset_at(time_of(500)).unwrap().offset, offset(500), "{kind:?}");
        assert_reads(&log, FRAMES - 1);
        log.trim(offset(FRAMES)).unwrap();

        assert_eq!(names(&rig, ".log"), ["512.log"], "{kind:?}");
        rig.disk.remove_fault(fault);
    }
}

#[test]
fn rd_06_an_index_goes_with_its_segment() {
    let rig = two_segments();
    let log = rig.open_with(two_mib());

    log.trim(offset(FRAMES)).unwrap();

    rig.disk.power_loss_keeping(Survival::Nothing);
    assert_eq!(names(&rig, "index"), ["512.index"]);
}

#[test]
fn rd_06_an_open_removes_the_indexes_of_deleted_and_of_active_segments() {
    let rig = two_segments();
    rig.disk.remove_file(&segment(0)).unwrap();
    rig.disk.plant(index(2 * FRAMES), "stale");
    rig.disk.plant("/p/notes.index", "not ours");

    rig.open_with(two_mib());

    assert_eq!(names(&rig, "index"), ["512.index", "notes.index"]);
}

#[test]
fn rd_06_a_truncate_removes_the_indexes_of_what_it_changes_or_fails() {
    let rig = two_segments();
    for base in [0, FRAMES] {
        let rig = fork(&rig);
        let log = rig.open_with(two_mib());
        rig.disk.inject(Fault::fail(CallKind::Remove, Failure::Io).named(format!("{base:020}.index")));
        assert!(matches!(log.truncate(offset(400)), Err(Error::Io { .. })));
        assert_eq!(rig.disk.contents(segment(base)).unwrap().len() as u64, 2 * MIB);
    }

    rig.open_with(two_mib()).truncate(offset(400)).unwrap();

    rig.disk.power_loss_keeping(Survival::Nothing);
    assert_eq!(names(&rig, "index"), [""; 0]);
    assert_reads(&rig.open_with(two_mib()), 399);
}

#[test]
fn rd_06_a_segment_that_compaction_has_written_has_an_index() {
    let options = || {
        let mut options = latest();
        options.segment_bytes = 4 * MIB;
        options
    };
    let rig = Rig::new();
    let log = rig.open_with(options());
    let start_ms = rig.clock.unix_ms();
    for at in 0..1030u64 {
        // Each frame of the new segment has gaps.
        let key = if at % 4 == 0 { 0 } else { at };
        log.commit(Batch::of(&key.to_be_bytes(), &payload(at))).unwrap();
        rig.clock.advance(Duration::from_secs(1));
    }

    log.compact_all().unwrap();

    log.close().unwrap();
    assert_eq!(names(&rig, "index"), ["0-1030-1.index"]);
    let with_search = bytes_read(&rig, options(), |log| {
        assert_eq!(log.offset_at(start_ms + 1_000_000).unwrap().offset, offset(1001));
        assert_reads(log, 900 + 1);
    });
    assert!(with_search < MIB / 2, "{with_search}");
}
