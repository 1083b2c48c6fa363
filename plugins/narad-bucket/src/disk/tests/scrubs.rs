//! Tests that the content of a deleted file leaves the bucket, although other files share its objects.

use narad_core::{internal::Replica, testkit::ManualClock};
use object_store::ObjectStoreExt;

use super::*;

const HOUR: Duration = Duration::from_secs(3600);
const SECRET: &str = "secret";
/// Some checkpoints, and their clean-ups.
const UPKEEP: Duration = Duration::from_secs(300);

async fn open(bucket: &SimBucket, clock: &ManualClock) -> BucketDisk {
    open_with(bucket, Options { clock: Arc::new(clock.clone()), ..Options::default() }).await
}

async fn objects_with_secret(bucket: &SimBucket) -> usize {
    let mut count = 0;
    for (name, _) in bucket.sizes() {
        let content = bucket.get(&name).await.unwrap().bytes().await.unwrap();
        count += usize::from(String::from_utf8_lossy(&content).contains(SECRET));
    }
    count
}

/// Leaves three objects, each with the secret of a deleted file beside a larger file. One checkpoint cannot move them all.
async fn after_deletes(bucket: &SimBucket, clock: &ManualClock) -> BucketDisk {
    let owned = open(bucket, clock).await;
    let path = |name: &str, number: u8| Path::new(DIR).join(format!("{name}-{number}.log"));
    for number in 1..=3 {
        for (name, content) in [("goes", SECRET.as_bytes()), ("stays", &[number; 200])] {
            owned.open(&path(name, number), OpenMode::CreateNew).unwrap().write_all_at(content, 0).unwrap();
        }
        sleep(UPKEEP).await;
    }
    (1..=3).for_each(|number| owned.remove_file(&path("goes", number)).unwrap());
    owned.settled().await.unwrap();
    sleep(UPKEEP).await;
    owned
}

#[tokio::test(start_paused = true)]
async fn cp_49_an_idle_owner_empties_shared_objects_within_half_a_day() {
    let (bucket, clock) = (SimBucket::new(0, Faults::default()), ManualClock::new());
    let owned = after_deletes(&bucket, &clock).await;
    let before = directory_of(&owned.shared).await.unwrap();
    assert_eq!(objects_with_secret(&bucket).await, 3);

    clock.advance(12 * HOUR);
    sleep(UPKEEP).await;

    assert_eq!(objects_with_secret(&bucket).await, 0);
    let checkpoints = owned.shared.upkeep.lock().checkpoints;
    sleep(UPKEEP).await;
    assert_eq!(owned.shared.upkeep.lock().checkpoints, checkpoints);
    drop(owned);
    assert_eq!(directory_of(&open(&bucket, &clock).await.shared).await.unwrap(), before);
}

#[tokio::test(start_paused = true)]
async fn cp_49_takeovers_neither_hasten_nor_delay_that() {
    let (bucket, clock) = (SimBucket::new(0, Faults::default()), ManualClock::new());
    drop(after_deletes(&bucket, &clock).await);

    for left in [3, 3, 0] {
        clock.advance(4 * HOUR);
        let _owned = open(&bucket, &clock).await;
        sleep(UPKEEP).await;

        assert_eq!(objects_with_secret(&bucket).await, left);
    }
}
