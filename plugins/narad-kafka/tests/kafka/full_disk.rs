//! A full disk shows in the readiness and the metrics, whichever request meets it.

use std::time::Duration;

use kafka_protocol::messages::{CreateTopicsRequest, create_topics_request::CreatableTopic};
use narad_broker::Readiness;
use narad_core::internal::testkit::{CallKind, Failure, Fault};

use crate::{
    groups::requests::commit,
    rig::{Batch, Bed, name, until},
};

/// Returns true if the readiness says that the disk is full, and checks that the metrics agree.
async fn looks_full(bed: &Bed) -> bool {
    let Readiness::Ready { degraded } = bed.broker.readiness().await else { panic!("it is not ready") };
    let is_full = degraded.iter().any(|entry| entry.starts_with("disk: it is full"));
    assert_eq!(bed.metrics().await.contains("\nnarad_ingress_wal_failed 1\n"), is_full);
    is_full
}

/// Work in the background can still report a refusal from before.
async fn until_it_has_room(bed: &Bed) {
    until(async || {
        bed.clock.advance(Duration::from_secs(11));
        !bed.metrics().await.contains("\nnarad_ingress_wal_failed 1\n")
    })
    .await;
    assert!(!looks_full(bed).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_refused_write_shows_a_full_disk_until_no_write_is_refused() {
    for request in ["produce", "commit", "create"] {
        let bed = Bed::start().await;
        bed.create_topic("t", 1).await;
        let mut client = bed.client().await;
        client.put("t", Batch::of_values(&["first"])).await.unwrap();
        assert!(!looks_full(&bed).await);

        bed.disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).onwards());
        let is_refused = match request {
            "produce" => client.put("t", Batch::of_values(&["second"])).await.is_err(),
            "commit" => client.commit(commit("g", &[("t", 0, 1)])).await[0].is_some(),
            _ => {
                let topic = CreatableTopic::default().with_name(name("u")).with_num_partitions(1);
                let create =
                    CreateTopicsRequest::default().with_topics(vec![topic.with_replication_factor(1)]);
                client.call(7, create).await.topics[0].error_code != 0
            }
        };

        assert!(is_refused && looks_full(&bed).await, "{request}");
        bed.disk.clear_faults();
        until_it_has_room(&bed).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_stays_full_until_it_has_room() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;
    bed.disk.set_capacity(Some(bed.disk.used_bytes()));
    client.put("t", Batch::of_values(&[&"x".repeat(500_000)])).await.unwrap_err();

    bed.clock.advance(Duration::from_secs(11));
    assert!(looks_full(&bed).await);

    bed.disk.set_capacity(None);
    until_it_has_room(&bed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_fills_its_target_does_not_make_the_disk_of_the_broker_full() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    bed.disk.inject(Fault::fail(CallKind::CreateDir, Failure::NoSpace).named("backup").onwards());

    bed.session.begin_backup("/backup").await.unwrap();
    until(async || format!("{:?}", bed.session.backups().unwrap()).contains("space")).await;

    assert!(!looks_full(&bed).await);
}
