//! RD: large frames that do not fit into the cache together are read in parts.

use std::{path::PathBuf, sync::Arc};

use narad_core::{
    Error,
    format::Batch,
    internal::testkit::{CallKind, Failure, Fault, seed},
    log::{Log, LogOptions},
    runtime::{Runtime, RuntimeOptions},
    testkit::SimDisk,
};

use crate::{
    common::offset,
    disk::{none, payload},
};

const LOGS: u64 = 20;
/// Each log has two frames with so many records.
const IN_FRAME: u64 = 500;
const FILE: &str = "/log-0/00000000000000000000.log";

struct Backlog {
    disk: SimDisk,
    logs: Vec<Log>,
}

fn content(number: u64, at: u64) -> Vec<u8> {
    payload(at + number, 100 + (at * 37 % 500) as usize)
}

impl Backlog {
    fn new() -> Self {
        let (disk, mut options) = (SimDisk::new(seed()), RuntimeOptions::default());
        (options.disk, options.cache_bytes) = (Arc::new(disk.clone()), 400_000);
        let runtime = Runtime::new(options);
        let fill = |number| {
            let dir = PathBuf::from(format!("/log-{number}"));
            let log = Log::open(&runtime, &dir, LogOptions::new("test", none())).unwrap();
            for first in [0, IN_FRAME] {
                log.commit((first..first + IN_FRAME).map(|at| (b"", content(number, at))).collect::<Batch>())
                    .unwrap();
            }
            log
        };
        Self { logs: (0..LOGS).map(fill).collect(), disk }
    }

    /// Reads `count` records at each of `starts`, from each log in turn. Returns the sizes of the reads of files.
    fn read_in_turns(&self, starts: impl IntoIterator<Item = u64>, count: usize) -> Vec<u64> {
        self.disk.take_calls();
        for from in starts {
            for (log, number) in self.logs.iter().zip(0..) {
                let records = match count {
                    1 => vec![log.read(offset(from)).unwrap()],
                    _ => log.read_batch(offset(from), count, usize::MAX).unwrap().records,
                };
                let got = records.iter().map(|record| (record.offset.get(), record.payload.to_vec()));
                assert!(
                    got.eq((from..2 * IN_FRAME).take(count).map(|at| (at, content(number, at)))),
                    "at {from}"
                );
            }
        }
        let reads = self.disk.take_calls().into_iter().filter(|call| call.kind == CallKind::Read);
        reads.map(|call| call.bytes).collect()
    }
}

#[test]
fn rd_04_a_backlog_of_large_frames_is_read_only_a_few_times() {
    for count in [1, 7, 60] {
        let backlog = Backlog::new();
        let read: u64 = backlog.read_in_turns((0..2 * IN_FRAME).step_by(count), count).iter().sum();
        let times = read as f64 / backlog.disk.used_bytes() as f64;
        assert!(times < 4.5, "{times} times, {count} at a time");
    }
}

#[test]
fn rd_04_records_out_of_order_cost_one_read_of_a_part() {
    for (count, most) in [(1, 15_000), (60, 30_000)] {
        let backlog = Backlog::new();
        backlog.read_in_turns([1, IN_FRAME + 1], 1);
        let reads = backlog.read_in_turns([400, 100, 300, 200], count);
        assert_eq!(reads.len() as u64, 4 * LOGS);
        assert!(reads.iter().all(|&bytes| bytes < most), "{reads:?}");
    }
}

#[test]
fn rd_04_only_a_reader_that_goes_on_reads_far_ahead() {
    let mut backlog = Backlog::new();
    backlog.read_in_turns([1], 1);
    backlog.logs.truncate(1);

    let jumps = backlog.read_in_turns([400, 100, 300, 200], 1);
    assert!(jumps.len() == 4 && jumps.iter().all(|&bytes| bytes <= 16 << 10), "{jumps:?}");

    let steps = backlog.read_in_turns(200..IN_FRAME, 1);
    assert!(steps.len() <= 2, "{steps:?}");
}

#[test]
fn rd_01_a_part_that_has_changed_is_damage() {
    let flip: fn(&mut Vec<u8>, usize) = |bytes, at| bytes[at] ^= 1;
    for damage in [flip, Vec::truncate] {
        let backlog = Backlog::new();
        backlog.read_in_turns([1], 1);
        let wanted = content(0, 310);
        backlog.disk.alter(FILE, |bytes| {
            let at = bytes.windows(wanted.len()).position(|found| found == wanted).unwrap();
            damage(bytes, at + 50);
        });

        assert_eq!(backlog.logs[0].read(offset(100)).unwrap().payload, content(0, 100));
        backlog.logs[1..].iter().for_each(|log| drop(log.read(offset(100))));
        assert!(matches!(backlog.logs[0].read(offset(310)), Err(Error::Corrupt { .. })));
    }
}

#[test]
fn rd_04_a_failed_read_of_a_part_loses_nothing() {
    let backlog = Backlog::new();
    backlog.read_in_turns([1], 1);
    backlog.disk.inject(Fault::fail(CallKind::Read, Failure::Io));

    assert!(matches!(backlog.logs[0].read(offset(300)), Err(Error::Io { .. })));

    backlog.read_in_turns([300], 1);
}
