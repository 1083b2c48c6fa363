//! A caller waits for as few writes to the bucket as possible.

use futures_util::future::join_all;

use super::*;

const LATENCY: Duration = Duration::from_millis(100);
const ROUNDS: u32 = 100;

/// Returns the mean wait of `callers` that pause for `pause_ms` after each answer, in writes to the bucket.
async fn writes_waited(callers: u32, pause_ms: u64) -> f64 {
    let bucket = SimBucket::new(0, Faults::default());
    let shared = own_directory(&SimDisk::new(0), &bucket).await.unwrap();
    bucket.set_limits(Limits { latency: LATENCY, ..Limits::default() });
    tokio::spawn(Arc::clone(&shared).keep_sending());
    let owned = BucketDisk { shared, tasks: Vec::new() };
    let file = owned.open(&path("0.log"), OpenMode::CreateNew).unwrap();
    let call = async |number: u32| {
        let mut waited = Duration::ZERO;
        sleep(LATENCY * number / callers).await;
        for _ in 0..ROUNDS {
            let begun = Instant::now();
            file.write_all_at(&[1], file.len().unwrap()).unwrap();
            owned.shared.settled().await.unwrap();
            waited += begun.elapsed();
            sleep(Duration::from_millis(pause_ms)).await;
        }
        waited
    };
    let waited: Duration = join_all((0..callers).map(call)).await.into_iter().sum();
    waited.div_duration_f64(LATENCY * ROUNDS * callers)
}

#[tokio::test(start_paused = true)]
async fn callers_that_come_back_at_once_wait_for_one_write_and_not_for_two() {
    for callers in [1, 2, 5, 64] {
        let writes = writes_waited(callers, 5).await;
        assert!(writes < 1.1, "{callers} callers wait for {writes} writes");
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_come_back_late_are_hardly_waited_for() {
    // Each arrives 20 ms before a write ends.
    let writes = writes_waited(8, 80).await;
    assert!(writes < 1.3, "{writes}");
}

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
