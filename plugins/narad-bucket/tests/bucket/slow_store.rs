//! SH-04: standbys and takeovers on a store that is slow, or that fails for one of the processes.

use std::{sync::Arc, time::Duration};

use narad_bucket::{
    BucketDisk, Error, Local, Options,
    testkit::{Faults, Limits, Right, SimBucket},
    wait_for_turn,
};
use narad_core::{
    disk::{Disk, OpenMode},
    internal::Replica,
    testkit::SimDisk,
};
use tokio::time::{Instant, sleep, timeout};

const SILENCE: Duration = Duration::from_secs(6);

fn cloud(latency_ms: u64) -> SimBucket {
    let bucket = SimBucket::new(0, Faults::default());
    bucket.set_limits(Limits::of_a_cloud(Duration::from_millis(latency_ms)));
    bucket
}

async fn open(bucket: &SimBucket) -> Result<BucketDisk, Error> {
    let local = Local { disk: Arc::new(SimDisk::new(0)), dir: "/data".into() };
    BucketDisk::open(local, Arc::new(bucket.clone()), &"a".into(), Options::default()).await
}

async fn turn(bucket: &SimBucket) {
    wait_for_turn(bucket, &"a".into(), None, SILENCE, |_| {}).await;
}

fn sessions(bucket: &SimBucket) -> usize {
    bucket.sizes().iter().filter(|(path, _)| path.as_ref().starts_with("a/session/")).count()
}

/// Commits until the owner is replaced.
async fn commit(owner: &BucketDisk) {
    let file = owner.open("/data/0.log".as_ref(), OpenMode::CreateNew).unwrap();
    let mut at = 0;
    while file.write_at(b"1", at).is_ok() && owner.settled().await.is_ok() {
        at += 1;
    }
}

#[tokio::test(start_paused = true)]
async fn sh_04_a_standby_on_a_slow_store_takes_over_from_a_dead_owner_and_never_from_a_living_one() {
    for (latency_ms, at_most) in [(50, 10), (350, 16), (1500, 45), (3000, 90)] {
        let bucket = cloud(latency_ms);
        let owner = open(&bucket).await.unwrap();
        let mut standby = Box::pin(turn(&bucket));
        tokio::select! {
            () = &mut standby => panic!("the owner lives, at {latency_ms} ms"),
            _ = timeout(Duration::from_secs(300), commit(&owner)) => {}
        }

        drop(owner);
        let died = Instant::now();
        standby.await;
        open(&bucket).await.unwrap();

        assert!(died.elapsed().as_secs() < at_most, "{:?} at {latency_ms} ms", died.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn sh_04_a_replaced_owner_does_not_take_the_bucket_back_from_a_slow_successor() {
    let bucket = cloud(2);
    let old = open(&bucket).await.unwrap();
    let takes_back = async {
        commit(&old).await;
        drop(old);
        turn(&bucket).await;
    };
    let new = async {
        sleep(Duration::from_secs(1)).await;
        let new = open(&bucket.slow_clone(Duration::from_millis(900))).await.unwrap();
        sleep(Duration::from_secs(30)).await;
        new.prove_ownership().await.unwrap();
    };

    tokio::select! {
        () = takes_back => panic!("the old owner takes the bucket back"),
        () = new => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_process_that_cannot_list_the_log_does_not_disturb_the_owner() {
    let bucket = cloud(10);
    let owner = open(&bucket).await.unwrap();

    open(&bucket.hanging_clone(Right::List)).await.unwrap_err();

    owner.prove_ownership().await.unwrap();
    assert_eq!(sessions(&bucket), 1);
}

#[tokio::test(start_paused = true)]
async fn the_bucket_counts_as_away_while_a_proof_of_ownership_waits() {
    let owner = open(&cloud(900)).await.unwrap();
    owner.settled().await.unwrap();
    let (mut proof, waited) = (owner.prove_ownership(), Duration::from_millis(300));

    timeout(waited, &mut proof).await.unwrap_err();

    assert_eq!(owner.away_for(), waited);
    drop(proof);
    assert_eq!(owner.away_for(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_takeover_that_meets_an_outage_goes_on_in_the_same_session() {
    let bucket = cloud(10);
    let old = open(&bucket).await.unwrap();
    let outage = async {
        while sessions(&bucket) < 2 {
            sleep(Duration::from_millis(1)).await;
        }
        sleep(Duration::from_millis(8)).await;
        bucket.set_faults(Faults { refused: 1.0, ..Faults::default() });
        sleep(Duration::from_secs(100)).await;
        bucket.set_faults(Faults::default());
    };
    drop(old);

    let (new, ()) = tokio::join!(open(&bucket), outage);

    assert_eq!((new.unwrap().log().session(), sessions(&bucket)), (2, 2));
}
