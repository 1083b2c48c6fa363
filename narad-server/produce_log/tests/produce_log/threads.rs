//! Which thread commits a lone message.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use narad_core::{
    internal::testkit::{CallKind, Fault, Gate, seed},
    testkit::SimDisk,
};
use narad_produce_log::ProduceLog;

use crate::support::{BOUND, Fake, ID, SEGMENT, message, open, produce_log_writes, quick, spawn, until};

/// Opens an idle produce log that waits for each direct commit, with partition 0 open.
async fn patient(disk: &SimDisk) -> (ProduceLog, Arc<Fake>) {
    let mut options = quick();
    options.direct_patience = BOUND;
    let (produce_log, fake) = open(disk, options).await;
    fake.answers_at_once();
    fake.lends_threads();
    _ = fake.log("orders", ID, 0);
    (produce_log, fake)
}

fn commits_in_tasks(fake: &Fake) -> u32 {
    fake.in_tasks.0.load(Ordering::SeqCst)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_serving_thread_commits_only_while_the_disk_is_quick() {
    let (disk, gate) = (SimDisk::new(seed()), Gate::new());
    let (produce_log, fake) = patient(&disk).await;
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named(SEGMENT).at(1));
    let slow = spawn(&produce_log, vec![message(0, "slow")]);
    until("the fsync", || gate.arrived() == 1).await;
    tokio::time::sleep(Duration::from_millis(2)).await;
    gate.open();
    slow.await.unwrap().unwrap();
    assert_eq!(commits_in_tasks(&fake), 1);

    produce_log.produce(vec![message(0, "on a worker")]).await.unwrap();

    assert_eq!((commits_in_tasks(&fake), produce_log_writes(&disk)), (1, 0));
    let back_in_a_task = async {
        while commits_in_tasks(&fake) == 1 {
            produce_log.produce(vec![message(0, "quick")]).await.unwrap();
        }
    };
    tokio::time::timeout(BOUND, back_in_a_task).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_serving_thread_commits_once_a_second_producer_has_arrived() {
    // On a busy machine, the second producer may be forgotten before the commit begins.
    for _ in 0..100 {
        let (produce_log, fake) = patient(&SimDisk::new(seed())).await;
        // Both begin in one task, so the commit's task cannot run between them.
        let both = tokio::spawn(async move {
            let [one, other] = ["one", "other"].map(|text| produce_log.produce(vec![message(0, text)]));
            tokio::try_join!(one, other).unwrap();
            produce_log.close(BOUND).await;
        });
        both.await.unwrap();

        assert_eq!(fake.payloads("orders", ID, 0).len(), 2);
        if commits_in_tasks(&fake) == 0 {
            return;
        }
    }
    unreachable!("a serving thread always commits the first message");
}
