//! Counts the requests in a row that a hand-over makes on both sides.

use narad_core::internal::Replica;

use super::{
    losses::{assert_has, lose, open, put},
    *,
};
use crate::{begin_hand_over, finish_hand_over};

const LATENCY: Duration = Duration::from_millis(100);
const TIME: Duration = Duration::from_secs(4);

/// Returns an owner with a checkpoint, and a change after it.
async fn with_files(options: Options) -> (BucketDisk, SimBucket) {
    let bucket = SimBucket::new(0, Faults::default());
    bucket.set_limits(Limits::of_a_cloud(LATENCY));
    let owned = open_with(&bucket, options).await;
    put(&owned, "0.log").await.unwrap();
    checkpoint(&owned.shared).await.unwrap();
    put(&owned, "1.log").await.unwrap();
    (owned, bucket)
}

fn of_a_node() -> Options {
    Options { sends_heartbeats: false, ..Options::default() }
}

async fn requests_in_a_row<T>(work: impl Future<Output = Result<T, Error>>) -> u32 {
    let begun = Instant::now();
    work.await.unwrap();
    begun.elapsed().div_duration_f64(LATENCY).round() as u32
}

#[tokio::test(start_paused = true)]
async fn a_hand_over_takes_two_requests_in_a_row_to_give_and_six_to_take() {
    let (owned, bucket) = with_files(of_a_node()).await;
    begin_hand_over(&owned).await;
    create(&owned, "2.log", b"2.log");

    let to_give = requests_in_a_row(finish_hand_over(&owned, TIME)).await;
    let to_take = requests_in_a_row(open(&SimDisk::new(1), &bucket)).await;

    assert_eq!((to_give, to_take), (2, 6));
    assert_has(&bucket, &["0.log", "1.log", "2.log"]).await;
}

#[tokio::test(start_paused = true)]
async fn no_commit_waits_for_the_write_interval_once_a_hand_over_has_begun() {
    let (owned, _) = with_files(Options { write_interval: Duration::from_secs(5), ..of_a_node() }).await;
    owned.open(&path("2.log"), OpenMode::CreateNew).unwrap();
    let begun = Instant::now();

    tokio::join!(owned.settled(), begin_hand_over(&owned)).0.unwrap();
    put(&owned, "3.log").await.unwrap();

    assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn sh_13_a_hand_over_stores_lost_objects_again() {
    let (owned, bucket) = with_files(of_a_node()).await;
    lose(&bucket, "a/data/").await;

    begin_hand_over(&owned).await;
    finish_hand_over(&owned, TIME).await.unwrap();

    assert_has(&bucket, &["0.log", "1.log"]).await;
}

#[tokio::test(start_paused = true)]
async fn the_next_owner_makes_the_checkpoint_and_deletes_the_old_entries() {
    let (owned, bucket) = with_files(of_a_node()).await;
    finish_hand_over(&owned, TIME).await.unwrap();
    let old_entries = || {
        let first_session = owned.log().names.entries().join(format!("{:020}", 1));
        bucket.sizes().iter().filter(|(name, size)| name.prefix_matches(&first_session) && *size > 0).count()
    };
    assert!(old_entries() > 0);

    let _next = open(&SimDisk::new(1), &bucket).await.unwrap();
    sleep(Duration::from_secs(60)).await;

    assert_eq!(old_entries(), 0);
}
