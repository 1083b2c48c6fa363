//! RD-06: what a start and the first read of an old message fetch from the bucket.

use std::{path::Path, sync::Arc};

use narad_bucket::{
    BucketDisk, Local, Options,
    testkit::{Faults, Limits, SimBucket},
};
use narad_core::{
    disk::{Disk, OpenMode},
    format::Offset,
    internal::{FileExt, Replica},
    log::{Log, LogOptions},
    runtime::{Runtime, RuntimeOptions},
    testkit::{ManualClock, SimDisk, Verbatim},
};

const MIB: u64 = 1 << 20;
const START_MS: i64 = 1_767_222_000_000;

fn bucket() -> SimBucket {
    let bucket = SimBucket::new(0, Faults::default());
    let mut limits = Limits::default();
    limits.page_objects = 1000;
    limits.delete_objects = 1000;
    bucket.set_limits(limits);
    bucket
}

/// Takes the bucket over on a new machine.
async fn open(bucket: &SimBucket) -> Arc<BucketDisk> {
    let local = Local { disk: Arc::new(SimDisk::new(0)), dir: "/data".into() };
    Arc::new(
        BucketDisk::open(local, Arc::new(bucket.clone()), &"a".into(), Options::default()).await.unwrap(),
    )
}

async fn open_log(disk: &Arc<BucketDisk>, clock: &ManualClock) -> Log {
    let mut options = RuntimeOptions::default();
    options.disk = Arc::<BucketDisk>::clone(disk);
    options.clock = Arc::new(clock.clone());
    let mut log = LogOptions::new("orders", Arc::new(Verbatim));
    log.segment_bytes = 4 * MIB;
    Log::open_async(&Runtime::new(options), Path::new("/data/orders"), log).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rd_06_the_end_of_an_old_segment_costs_less_than_a_mebibyte_by_offset_and_by_time() {
    for records in [40u32, 1000] {
        let bucket = bucket();
        let clock = ManualClock::at(START_MS);
        let disk = open(&bucket).await;
        let log = open_log(&disk, &clock).await;
        let mut frames = 0u32;
        while log.stats().segments < 2 {
            clock.set_unix_ms(START_MS + i64::from(frames));
            log.commit_async((0..records).map(|_| (b"", [7; 256])).collect()).await.unwrap();
            frames += 1;
        }
        clock.set_unix_ms(START_MS + i64::from(frames));
        log.commit_async([(b"", b"new")].into_iter().collect()).await.unwrap();
        log.close_async().await.unwrap();
        disk.close().await.unwrap();
        let last_frame = Offset::from((frames - 1) * records);

        for by_time in [false, true] {
            let log = open_log(&open(&bucket).await, &clock).await;
            let before = bucket.read_bytes();

            if by_time {
                let found = log.offset_at_async(START_MS + i64::from(frames - 1)).await.unwrap();
                assert_eq!(found.offset, last_frame);
            }
            let batch = log.read_batch_async(last_frame, 1, 1 << 20).await.unwrap();

            let bytes = bucket.read_bytes() - before;
            println!("{records} records a frame, by time: {by_time}: {bytes} bytes");
            assert_eq!(batch.records[0].offset, last_frame);
            assert!((1..MIB).contains(&bytes), "{records}, {by_time}: {bytes}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rd_06_a_start_fetches_no_index() {
    let bucket = bucket();
    let disk = open(&bucket).await;
    let write = |name: String, len| {
        let file = disk.open(&Path::new("/data").join(name), OpenMode::CreateNew).unwrap();
        file.write_all_at(&vec![7; len], 0).unwrap();
    };
    (0..50).for_each(|base| write(format!("{base:020}.index"), 40_000));
    write(format!("{:020}.log", 50), 100);
    disk.settled().await.unwrap();
    disk.close().await.unwrap();
    let before = bucket.read_bytes();

    open(&bucket).await;

    assert!(bucket.read_bytes() - before < 40_000, "{}", bucket.read_bytes() - before);
}
