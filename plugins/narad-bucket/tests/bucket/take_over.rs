//! SH-04, SH-05: what an owner does when another one takes over.

use std::{sync::Arc, time::Duration};

use narad_bucket::{
    Error, Options, Position, SharedLog,
    testkit::{Faults, SimBucket},
    wait_for_turn,
};
use object_store::path::Path;
use tokio::time::timeout;

async fn take_over(bucket: &SimBucket) -> SharedLog {
    let taken = SharedLog::take_over(Arc::new(bucket.clone()), &Path::from("a"), Options::default()).await;
    taken.unwrap().0
}

#[tokio::test(start_paused = true)]
async fn sh_04_a_busy_owner_cannot_outrun_the_fence_for_ever() {
    let bucket = SimBucket::new(1, Faults::default());
    let old = take_over(&bucket).await;
    let busy = tokio::spawn(async move {
        loop {
            if let Err(error) = old.append(b"message").await {
                return error;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
    tokio::time::sleep(Duration::from_millis(10)).await;
    // The new owner is slower than the old one.
    bucket.set_faults(Faults { delay: Duration::from_millis(2), ..Faults::default() });
    timeout(Duration::from_secs(5), take_over(&bucket)).await.unwrap();
    assert!(matches!(busy.await.unwrap(), Error::Replaced));
}

#[tokio::test(start_paused = true)]
async fn sh_04_no_process_takes_over_because_the_bucket_takes_no_writes() {
    let bucket = SimBucket::new(1, Faults::default());
    let owner = Arc::new(take_over(&bucket).await);
    let beats = tokio::spawn({
        let owner = Arc::clone(&owner);
        async move {
            loop {
                _ = owner.beat().await;
                tokio::time::sleep(Duration::from_secs(2)).await;
            }
        }
    });
    let path = Path::from("a");
    let mut turn = Box::pin(wait_for_turn(&bucket, &path, None, Duration::from_secs(6), |_| {}));
    assert!(timeout(Duration::from_secs(20), &mut turn).await.is_err());
    bucket.set_faults(Faults { read_only: true, ..Faults::default() });
    assert!(timeout(Duration::from_secs(20), &mut turn).await.is_err(), "the owner lives");
    bucket.set_faults(Faults::default());
    assert!(timeout(Duration::from_secs(20), &mut turn).await.is_err());
    beats.abort();
    timeout(Duration::from_secs(9), turn).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn sh_04_an_idle_owner_learns_that_it_was_replaced() {
    let bucket = SimBucket::new(1, Faults::default());
    let old = take_over(&bucket).await;
    assert!(timeout(Duration::from_secs(60), old.replaced()).await.is_err());
    let _new = take_over(&bucket).await;
    timeout(Duration::from_secs(2), old.replaced()).await.unwrap();
    assert!(matches!(old.append(b"late").await, Err(Error::Replaced)));
}

#[tokio::test(start_paused = true)]
async fn sh_06_an_entry_without_an_answer_is_settled_before_the_next_one() {
    let bucket = SimBucket::new(1, Faults::default());
    let log = take_over(&bucket).await;
    bucket.set_faults(Faults { unanswered: 1.0, ..Faults::default() });
    let first = Position { session: 1, slot: 0 };
    assert!(matches!(log.append(b"first").await, Err(Error::Unconfirmed { at, .. }) if at == first));
    assert!(matches!(log.append(b"not sent").await, Err(Error::Unavailable(_))));
    bucket.set_faults(Faults::default());
    assert_eq!(log.append(b"second").await.unwrap(), Position { slot: 1, ..first });
    bucket.set_faults(Faults { unanswered: 1.0, ..Faults::default() });
    log.append(b"third").await.unwrap_err();
    bucket.set_faults(Faults::default());
    assert_eq!(log.append_patiently(b"fourth").await.unwrap(), Position { slot: 3, ..first });
    let (_, left) =
        SharedLog::take_over(Arc::new(bucket.clone()), &Path::from("a"), Options::default()).await.unwrap();
    let found = Vec::from_iter(left.entries.into_iter().map(|entry| entry.payload));
    assert_eq!(found, ["first", "second", "third", "fourth"]);
}

#[tokio::test(start_paused = true)]
async fn sh_10_a_trim_deletes_what_is_not_needed_and_keeps_the_fences() {
    let bucket = SimBucket::new(1, Faults::default());
    for _ in 0..3 {
        let log = take_over(&bucket).await;
        log.append(b"message").await.unwrap();
    }
    let log = take_over(&bucket).await;
    let needed = log.append(b"message").await.unwrap();
    log.trim(needed).await.unwrap();
    let left = bucket.sizes().into_iter().filter(|(path, _)| path.as_ref().starts_with("a/log/"));
    let sizes: Vec<_> = left.map(|(_, size)| size > 0).collect();
    assert_eq!(sizes, [false, false, false, true, true], "three fences, an entry, and the mark of the trim");
}

#[tokio::test(start_paused = true)]
async fn sh_05_a_fence_that_arrives_late_finds_no_slot_that_a_trim_has_freed() {
    let bucket = SimBucket::new(1, Faults::default());
    let old = take_over(&bucket).await;
    let mut last = old.append(b"0").await.unwrap();
    // The requests of the new owner take long, and those of the old one do not.
    let new = tokio::spawn({
        let bucket = bucket.slow_clone(Duration::from_millis(300));
        async move { SharedLog::take_over(Arc::new(bucket), &Path::from("a"), Options::default()).await }
    });
    let mut acknowledged = vec![last];
    for _ in 0..200 {
        tokio::time::sleep(Duration::from_millis(10)).await;
        match old.append(b"more").await {
            Ok(at) => acknowledged.push(at),
            Err(_) => break,
        }
        last = acknowledged[acknowledged.len() - 1];
        _ = old.trim(last).await;
    }
    let (_, left) = new.await.unwrap().unwrap();
    let found = Vec::from_iter(left.entries.iter().map(|entry| entry.at));
    acknowledged.retain(|at| *at >= left.needed);
    assert_eq!(found, acknowledged);
}

#[tokio::test(start_paused = true)]
async fn sh_02_an_empty_entry_comes_back() {
    let bucket = SimBucket::new(1, Faults::default());
    let at = take_over(&bucket).await.append(b"").await.unwrap();
    let taken = SharedLog::take_over(Arc::new(bucket), &Path::from("a"), Options::default()).await;
    assert_eq!(taken.unwrap().1.entries[0].at, at);
}
