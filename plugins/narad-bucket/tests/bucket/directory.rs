//! SH-02, SH-08: narad-core logs in a directory that is stored in a bucket.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use narad_bucket::{
    BucketDisk, Error, Local, Options,
    testkit::{Faults, SimBucket},
};
use narad_core::{
    disk::{Disk, OpenMode, OsDisk},
    format::{Batch, Offset},
    internal::{DiskExt, FileExt},
    log::{Log, LogOptions},
    runtime::{Runtime, RuntimeOptions},
    testkit::Verbatim,
};
use object_store::ObjectStoreExt;

async fn open(bucket: &SimBucket, dir: &Path) -> Result<Arc<BucketDisk>, Error> {
    let local = Local { disk: Arc::new(OsDisk), dir: dir.to_owned() };
    BucketDisk::open(local, Arc::new(bucket.clone()), &"a".into(), Options::default()).await.map(Arc::new)
}

async fn open_log(disk: &Arc<BucketDisk>, dir: &Path) -> Log {
    // Larger than what is always fetched as a whole.
    open_log_with(disk, dir, 400 << 10).await
}

async fn open_log_with(disk: &Arc<BucketDisk>, dir: &Path, segment_bytes: u64) -> Log {
    let mut options = RuntimeOptions::default();
    options.disk = Arc::<BucketDisk>::clone(disk);
    let mut log = LogOptions::new("orders", Arc::new(Verbatim));
    log.segment_bytes = segment_bytes;
    Log::open_async(&Runtime::new(options), &dir.join("orders"), log).await.unwrap()
}

async fn payloads(log: &Log) -> Vec<Vec<u8>> {
    let (mut from, mut found) = (Offset::ZERO, Vec::new());
    while from < log.high_watermark() {
        let batch = log.read_batch_async(from, 100, 1 << 20).await.unwrap();
        found.extend(batch.records.iter().map(|record| record.payload.to_vec()));
        from = batch.next;
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sh_08_a_log_that_lost_its_directory_reads_as_before() {
    let faults = Faults {
        delay: Duration::from_millis(3),
        refused: 0.02,
        unanswered: 0.02,
        conflicts: 0.02,
        ..Faults::default()
    };
    let bucket = SimBucket::new(7, faults);
    let mut committed: Vec<Vec<u8>> = Vec::new();
    for round in 0u32..6 {
        let dir = tempfile::tempdir().unwrap();
        let disk = open(&bucket, dir.path()).await.unwrap();
        let log = open_log(&disk, dir.path()).await;
        assert_eq!(payloads(&log).await, committed, "round {round}");
        for n in 0u32..30 {
            let payload = format!("{round}/{n} ").repeat(4000).into_bytes();
            log.commit_async(Batch::of(b"", &payload)).await.unwrap();
            committed.push(payload);
        }
        if round % 2 == 0 {
            log.close_async().await.unwrap();
            disk.close().await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sh_08_readers_of_old_segments_send_few_requests() {
    let (bucket, dir) = (SimBucket::new(7, Faults::default()), tempfile::tempdir().unwrap());
    let disk = open(&bucket, dir.path()).await.unwrap();
    let log = open_log_with(&disk, dir.path(), 4_000_000).await;
    let payload = |offset: u32| offset.to_be_bytes().repeat(250);
    for first in (0..12_500).step_by(25) {
        log.commit_async((first..first + 25).map(|offset| (b"", payload(offset))).collect()).await.unwrap();
    }
    log.close_async().await.unwrap();
    disk.close().await.unwrap();

    // One reader, two in one segment, and three in a segment each.
    for starts in [&[0u32][..], &[0, 1900], &[0, 4000, 8000]] {
        let dir = tempfile::tempdir().unwrap();
        let log = open_log_with(&open(&bucket, dir.path()).await.unwrap(), dir.path(), 4_000_000).await;
        let before = bucket.requests();
        for offset in (0..1900).step_by(10).flat_map(|step| starts.iter().map(move |start| start + step)) {
            let batch = log.read_batch_async(offset.into(), 10, 1 << 20).await.unwrap();
            assert_eq!(batch.records[9].payload, payload(offset + 9));
        }
        let requests = bucket.requests() - before;
        assert!(requests < 25 * starts.len(), "{starts:?}: {requests} requests");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sh_02_a_start_sends_few_requests_however_much_there_is() {
    let bucket = SimBucket::new(7, Faults::default());
    let dir = tempfile::tempdir().unwrap();
    let disk = open(&bucket, dir.path()).await.unwrap();
    let log = open_log_with(&disk, dir.path(), 4096).await;
    for _ in 0..500 {
        log.commit_async(Batch::of(b"", &[7; 4096])).await.unwrap();
    }
    log.close_async().await.unwrap();
    disk.close().await.unwrap();
    let segments = disk.list(&dir.path().join("orders")).unwrap().len();
    assert!(segments >= 500, "{segments}");

    // Each request takes 50 ms, on average.
    bucket.set_faults(Faults { delay: Duration::from_millis(50), ..Faults::default() });
    let (other, before, begun) = (tempfile::tempdir().unwrap(), bucket.requests(), Instant::now());
    let disk = open(&bucket, other.path()).await.unwrap();
    let log = open_log_with(&disk, other.path(), 4096).await;
    assert_eq!(log.read(Offset::new(499).unwrap()).unwrap().payload.len(), 4096);
    log.commit_async(Batch::of(b"", b"next")).await.unwrap();
    let requests = bucket.requests() - before;
    println!("{segments} segments: {requests} requests, served after {:?}", begun.elapsed());
    assert!(requests < 60, "{requests}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sh_05_a_log_whose_directory_was_taken_over_commits_nothing() {
    let bucket = SimBucket::new(7, Faults::default());
    let (old_dir, new_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let old = open(&bucket, old_dir.path()).await.unwrap();
    let old_log = open_log(&old, old_dir.path()).await;
    old_log.commit_async(Batch::of(b"", b"first")).await.unwrap();
    let new = open(&bucket, new_dir.path()).await.unwrap();
    let new_log = open_log(&new, new_dir.path()).await;
    assert!(old_log.commit_async(Batch::of(b"", b"too late")).await.is_err());
    new_log.commit_async(Batch::of(b"", b"second")).await.unwrap();
    assert_eq!(payloads(&new_log).await, [b"first".to_vec(), b"second".to_vec()]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_with_other_files_is_refused_and_left_alone() {
    let bucket = SimBucket::new(7, Faults::default());
    let (used, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::fs::write(used.path().join("old"), b"content").unwrap();
    let disk = open(&bucket, used.path()).await.unwrap();
    assert_eq!(
        disk.metadata(&used.path().join("old")).unwrap().len,
        7,
        "a new bucket gets the files that are there"
    );
    drop(disk);

    std::fs::write(other.path().join("mine"), b"mine").unwrap();
    let refused = open(&bucket, other.path()).await.unwrap_err().to_string();
    assert!(refused.contains("the bucket has others"), "{refused}");
    assert_eq!(std::fs::read(other.path().join("mine")).unwrap(), b"mine");

    let elsewhere = SimBucket::new(8, Faults::default());
    let refused = open(&elsewhere, used.path()).await.unwrap_err().to_string();
    assert!(refused.contains("a copy of another bucket"), "{refused}");
    assert_eq!(std::fs::read(used.path().join("old")).unwrap(), b"content");

    let restored = tempfile::tempdir().unwrap();
    let disk = open(&bucket, restored.path()).await.unwrap();
    assert_eq!(disk.metadata(&restored.path().join("old")).unwrap().len, 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_copy_that_was_interrupted_is_made_again() {
    let bucket = SimBucket::new(7, Faults::default());
    // A checkpoint that was stored and not confirmed.
    let digits = |number: u64| format!("{number:020}");
    let checkpoint = object_store::path::Path::from(format!("a/state/{}/{}", digits(1), digits(1)));
    let session = object_store::path::Path::from(format!("a/session/{}", digits(1)));
    bucket.put(&session, "0123456789abcdef old".into()).await.unwrap();
    bucket.put(&checkpoint, "a checkpoint".into()).await.unwrap();
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::fs::write(dir.path().join("old"), b"content").unwrap();
    drop(open(&bucket, dir.path()).await.unwrap());
    let disk = open(&bucket, other.path()).await.unwrap();
    assert_eq!(disk.metadata(&other.path().join("old")).unwrap().len, 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_marks_of_an_existing_directory_are_not_copied() {
    let bucket = SimBucket::new(7, Faults::default());
    let dir = tempfile::tempdir().unwrap();
    let other_dir = tempfile::tempdir().unwrap();
    for name in ["reached", "data"] {
        std::fs::write(dir.path().join(name), "content").unwrap();
    }

    open(&bucket, dir.path()).await.unwrap().close().await.unwrap();

    let other = open(&bucket, other_dir.path()).await.unwrap();
    let entries = other.list(other_dir.path()).unwrap();
    assert!(entries.iter().any(|entry| entry.name == "data"));
    assert!(entries.iter().all(|entry| entry.name != "reached"));
    other.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_password_of_the_first_user_stays_on_its_machine() {
    let bucket = SimBucket::new(7, Faults::default());
    let (dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let path = dir.path().join("admin-password");
    let disk = open(&bucket, dir.path()).await.unwrap();
    let file = disk.open(&path, OpenMode::CreateNew).unwrap();
    file.write_all_at(b"hunter2", 0).unwrap();
    file.sync_data().unwrap();
    disk.sync_dir(dir.path()).unwrap();
    disk.close().await.unwrap();
    drop((file, disk));

    let other = open(&bucket, other_dir.path()).await.unwrap();
    assert!(other.list(other_dir.path()).unwrap().iter().all(|entry| entry.name != "admin-password"));
    other.close().await.unwrap();

    let disk = open(&bucket, dir.path()).await.unwrap();
    assert_eq!(disk.read_small(&path, 100).unwrap(), b"hunter2");
}
