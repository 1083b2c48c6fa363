//! A call between nodes arrives late, or never.

use std::{fmt::Debug, time::Duration};

use narad_broker::Redrive;
use narad_cluster::Network;
use narad_server::broker::{BrokerError, IdempotencyKey, PartitionId, Session, TopicEdit};
use serde_json::{from_value, json};
use tokio::time::{sleep, timeout};

use crate::{
    cluster::{
        restores::back_up,
        support::{calm, contents, create, message, partition_at, produce, receive, series, start, stored},
    },
    sim_cluster::{PATIENCE, Point, SimCluster, simulate},
};

/// Lets `request` fail by a broken connection under `call`, runs `meanwhile`, and then delivers that call.
async fn delivered_late<T: Debug>(
    cluster: &SimCluster,
    call: &'static str,
    request: impl Future<Output = Result<T, BrokerError>>,
    meanwhile: impl Future<Output = Result<T, BrokerError>>,
) {
    let mut caught = cluster.snares.break_under(call);
    request.await.unwrap_err();
    meanwhile.await.unwrap();
    let (addr, bytes) = caught.try_recv().unwrap();
    cluster.network.call(&addr, bytes).await.unwrap();
}

#[test]
fn a_failed_purge_drops_no_later_message() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("b");
        let topic = create(&session, "t", json!({})).await;
        let later = async {
            for node in ["a", "c"] {
                produce(&session, node, Some(partition_at(&cluster, &topic, node))).await?;
            }
            Ok(())
        };

        delivered_late(&cluster, "purge", session.consumer("t").unwrap().purge(), later).await;

        receive(&session, ["a", "c"]).await;
    });
}

#[test]
fn a_failed_change_undoes_no_later_one() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("b");
        let topic = create(&session, "t", json!({})).await;
        let keep_for = |ms: u64| {
            let settings = from_value(json!({"retention_ms": ms})).unwrap();
            Box::pin(session.update_topic(&topic, TopicEdit { settings, ..TopicEdit::default() }))
        };

        delivered_late(&cluster, "run_change", keep_for(3_600_000), keep_for(0)).await;

        // After a change of its own, a node has the leader's metadata.
        create(&session, "other", json!({})).await;
        assert_eq!(session.topic("t").await.unwrap().settings.retention_ms, 0);
    });
}

#[test]
fn a_failed_produce_does_not_land_behind_a_later_one() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("b");
        let partition = partition_at(&cluster, &create(&session, "t", json!({"ordered": true})).await, "c");
        let [failed, later] = ["failed", "later"].map(|text| produce(&session, text, Some(partition)));

        delivered_late(&cluster, "failed", failed, later).await;

        assert_eq!(stored(&cluster).await, 1);
        assert_eq!(contents(&session, "t", partition).await, ["later"]);
    });
}

#[test]
fn a_call_gets_through_a_slow_link_once() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("b");
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "c");
        let attempts = [(); 5].map(|()| cluster.snares.set(Point::Before("large")));
        let slow_link = async {
            for attempt in attempts {
                let _held = attempt.await;
                sleep(Duration::from_millis(2100)).await;
            }
        };

        tokio::select! {
            produced = produce(&session, "large", Some(partition)) => produced.unwrap(),
            () = slow_link => panic!("each attempt is too late"),
        }

        assert_eq!(stored(&cluster).await, 1);
    });
}

#[test]
fn a_lock_ends_although_the_call_that_ends_it_never_arrives() {
    simulate(async {
        let cluster = start(calm()).await;
        create(&cluster.session("b"), "first", json!({})).await;
        // A backup at `b` holds two locks at `a`, and one at `c`.
        let ends = [(); 3].map(|()| cluster.snares.set(Point::Before("end")));
        back_up(&cluster).await;
        let _held = futures_util::future::join_all(ends).await;

        assert_eq!(&*create(&cluster.session("a"), "second", json!({})).await.name, "second");
    });
}

#[test]
fn a_redrive_fails_if_a_lost_call_may_have_leased_its_messages() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("b");
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "c");
        create(&session, "target", json!({})).await;
        produce(&session, "waits", Some(partition)).await.unwrap();

        drop(cluster.snares.break_under("pick"));
        let moved = session
            .consumer("t")
            .unwrap()
            .redrive(Redrive { to: Some("target".to_owned()), ..Redrive::up_to(10) })
            .await;

        assert!(matches!(moved, Err(BrokerError::InDoubt(_))), "{moved:?}");
    });
}

/// Produces a message that fills more than half of a topic of 10,000 bytes.
async fn send_large(session: &Session, partition: PartitionId, key: &str) -> Result<(), BrokerError> {
    let message = message("large".repeat(1200), Some(partition));
    let key = IdempotencyKey::new(key, [&*message.payload]).unwrap();
    session.producer("t").unwrap().idempotent(key).produce(message).await
}

#[test]
fn a_repeat_waits_for_the_original_that_has_filled_its_topic() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("b");
        let partition =
            partition_at(&cluster, &create(&session, "t", json!({"max_bytes": 10_000})).await, "c");
        let send = || send_large(&session, partition, "key");
        let caught = cluster.snares.set(Point::Before("large"));
        let repeat = async {
            let original = caught.await;
            tokio::spawn(async {
                sleep(Duration::from_millis(100)).await;
                drop(original);
            });
            send().await
        };

        tokio::try_join!(send(), repeat).unwrap();

        assert_eq!(stored(&cluster).await, 1);
        assert!(!series(&cluster, "b").await.contains(r#"reason="topic_storage""#));
    });
}

#[test]
fn a_full_topic_refuses_while_the_request_that_has_filled_it_hangs() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("b");
        let partition =
            partition_at(&cluster, &create(&session, "t", json!({"max_bytes": 10_000})).await, "c");
        let caught = cluster.snares.set(Point::After("large"));
        let other = async {
            let _held = caught.await;
            timeout(PATIENCE, send_large(&session, partition, "other")).await.unwrap()
        };

        tokio::select! {
            biased;
            first = send_large(&session, partition, "first") => panic!("it ended before the refusal: {first:?}"),
            refused = other => assert!(matches!(refused, Err(BrokerError::Quota(_))), "{refused:?}"),
        }
    });
}
