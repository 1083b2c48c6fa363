//! A hand-over does not wait for the bucket once for each partition that has leases.

use futures_util::future::join_all;
use narad_server::broker::{NewTopic, PartitionId, Settle};
use serde_json::json;

use crate::{
    cluster::support::{calm, produce, request, start, stored},
    sim_cluster::{PATIENCE, simulate},
};

#[test]
fn the_leases_of_all_partitions_share_the_writes_of_a_hand_over() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        let settings =
            serde_json::from_value(json!({"partitions": 300, "visibility_timeout_ms": 600_000})).unwrap();
        session
            .create_topic(NewTopic {
                name: "t".to_owned(),
                settings,
                spread: Some(true),
                ..NewTopic::default()
            })
            .await
            .unwrap();
        let produces = (0..300).map(|number| produce(&session, number, Some(PartitionId(number))));
        assert!(join_all(produces).await.iter().all(Result::is_ok));
        let (consumer, mut held) = (session.consumer("t").unwrap(), Vec::new());
        while held.len() < 300 {
            held.extend(consumer.consume(request(PATIENCE)).await.unwrap());
        }
        stored(&cluster).await;
        let before = cluster.bucket.requests();

        cluster.stop("c").await;

        let requests = cluster.bucket.requests() - before;
        // Waiting for the bucket in each partition would take about 1,000.
        assert!(requests < 400, "{requests} requests for 100 partitions");
        cluster.settle().await;
        for delivery in held {
            consumer.settle(delivery.receipt, Settle::Ack).await.unwrap();
        }
    });
}
