//! A caller waits for as few writes to the bucket as possible.

use futures_util::{FutureExt, future::join_all};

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
    let file = owned.open(&Path::new(DIR).join("0.log"), OpenMode::CreateNew).unwrap();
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
async fn sh_01_a_commit_waits_for_lazy_syncs_and_not_for_later_changes() {
    let (bucket, options) =
        (SimBucket::new(0, Faults::default()), Options { lazy_sync: |_| true, ..Options::default() });
    let local = Local { disk: Arc::new(SimDisk::new(0)), dir: DIR.into() };
    let shared = Shared::take_over(local, Arc::new(bucket), &"a".into(), options).await.unwrap();
    let owned = BucketDisk { shared, tasks: Vec::new() };
    let file = owned.open(&Path::new(DIR).join("0.log"), OpenMode::CreateNew).unwrap();
    let is_settled =
        || owned.replica().unwrap().commits_settled().now_or_never().map(Result::unwrap).is_some();
    owned.shared.send().await.unwrap();
    for offset in 0..2 {
        file.write_all_at(&[1], offset).unwrap();
        assert!(is_settled(), "it is not synced");
        file.sync_data().unwrap();
        assert!(!is_settled());
        owned.shared.send().await.unwrap();
    }
    assert!(is_settled());
}
