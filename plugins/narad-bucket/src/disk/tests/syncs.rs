//! Tests the syncs that need not wait for the bucket.

use super::*;

#[tokio::test(start_paused = true)]
async fn jn_46_a_sync_in_order_waits_for_no_write_but_fails_after_a_takeover() {
    let options = Options { delays_only_commits: true, ..Options::default() };
    let shared = start(&SimDisk::new(0), &SimBucket::new(0, Faults::default()), options).await.unwrap();
    let owned = BucketDisk { shared, tasks: Vec::new() };
    let file = owned.open(&path("file"), OpenMode::CreateNew).unwrap();
    file.write_all_at(&[1], 0).unwrap();
    let wanted = || {
        let state = owned.shared.state.lock();
        state.awaited.max(state.urgent)
    };
    let before = wanted();

    file.sync_in_order().unwrap();

    assert_eq!(wanted(), before, "it hurries no write");
    assert_eq!(file.sync_data().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    assert!(wanted() > before);
    owned.shared.state.lock().is_replaced = true;
    assert!(file.sync_in_order().is_err());
}

#[tokio::test(start_paused = true)]
async fn jn_46_a_sync_of_a_file_that_is_older_than_its_bucket_waits_for_nothing() {
    let disk = SimDisk::new(0);
    disk.plant(path("journal/0.log"), "entry");
    let owned = owner(&disk, &SimBucket::new(0, Faults::default())).await;

    owned.open(&path("journal/0.log"), OpenMode::ReadWrite).unwrap().sync_data().unwrap();
}
