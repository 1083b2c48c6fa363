//! Small requests that reach a node together share a call. The runtime has one thread, so that they do come together.

use std::time::Duration;

use futures_util::{FutureExt, future::join_all};
use narad_cluster::Network;
use narad_server::broker::{DeliverTime, ErrorKind, Message};
use serde_json::json;
use tokio::time::timeout;

use crate::{
    cluster::support::{
        calm, contents, create, message, partition_at, produce, series, start, stored, until,
    },
    sim_cluster::{PATIENCE, Point, simulate},
};

#[test]
fn requests_that_come_together_share_calls_of_a_bounded_size_and_outlive_the_first_producer() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let at_b = partition_at(&cluster, &create(&session, "t", json!({})).await, "b");
        let partition = Some(at_b);
        produce(&session, "opens the partition", partition).await.unwrap();
        assert_eq!(stored(&cluster).await, 1);
        let payloads = Vec::from_iter((0..12).map(|number| format!("{number:10000}")));

        assert!(produce(&session, "its producer goes away", partition).now_or_never().is_none());
        let outcomes = join_all(payloads.iter().map(|payload| produce(&session, payload, partition))).await;

        assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
        let metrics = series(&cluster, "a").await;
        assert!(
            metrics.contains("{op=\"store\",outcome=\"ok\"} 4\n"),
            "1 call, and 3 of 4 requests: {metrics}"
        );
        assert_eq!(stored(&cluster).await, 14);
        let all = contents(&session, "t", at_b).await;
        assert!(payloads.iter().all(|payload| all.contains(payload)));
    });
}

#[test]
fn a_shared_call_that_hangs_holds_no_later_request_back() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let at_b = partition_at(&cluster, &create(&session, "t", json!({})).await, "b");
        let caught = cluster.snares.set(Point::Before("hangs"));
        let overtake = async {
            let _caught = caught.await;
            timeout(PATIENCE, produce(&session, "later", Some(at_b))).await.unwrap().unwrap();
        };

        tokio::join!(join_all((0..2).map(|_| produce(&session, "hangs", Some(at_b)))), overtake);

        assert_eq!(stored(&cluster).await, 3);
        assert_eq!(contents(&session, "t", at_b).await, ["later", "hangs", "hangs"]);
    });
}

#[test]
fn a_request_that_the_owner_refuses_fails_alone() {
    simulate(async {
        let mut cluster = calm();
        cluster.max_waiting_messages = Some(1);
        let cluster = start(cluster).await;
        let session = cluster.session("a");
        let partition = Some(partition_at(&cluster, &create(&session, "t", json!({})).await, "b"));
        let (producer, deliver) =
            (session.producer("t").unwrap(), Some(DeliverTime::After(Duration::from_secs(600))));
        let delay = || producer.produce(Message { deliver, ..message("delayed", partition) });
        delay().await.unwrap();

        let (before, refused, after) = tokio::join!(
            produce(&session, "before", partition),
            delay(),
            produce(&session, "after", partition)
        );

        assert_eq!(refused.unwrap_err().kind(), ErrorKind::TooMany);
        before.and(after).unwrap();
        assert_eq!(stored(&cluster).await, 3);
    });
}

#[test]
fn cl_04_no_request_is_sent_again_if_the_answer_to_a_shared_call_is_lost() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        let partition = Some(partition_at(&cluster, &create(&session, "t", json!({})).await, "b"));
        produce(&session, "opens the partition", partition).await.unwrap();
        let caught = cluster.snares.set(Point::After("in doubt"));
        let lose = async {
            let caught = caught.await;
            cluster.kill("b");
            cluster.etcd.expire("b");
            caught
        };

        let (outcomes, _caught) =
            tokio::join!(join_all((0..3).map(|_| produce(&session, "in doubt", partition))), lose);

        let kinds = Vec::from_iter(outcomes.into_iter().map(|outcome| outcome.unwrap_err().kind()));
        assert_eq!(kinds, [ErrorKind::Failed; 3]);
        cluster.settle().await;
        assert_eq!(stored(&cluster).await, 4);
    });
}

#[test]
fn cl_04_a_message_without_a_key_does_not_wait_for_a_dead_node_with_those_that_have_one() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        create(&session, "t", json!({})).await;
        let producer = session.producer("t").unwrap();
        cluster.kill("b");
        cluster.kill("c");
        until("c takes no calls", async || cluster.network.call("c", Default::default()).await.is_err())
            .await;
        let mut firsts = [0; 2];

        // Messages without a key stay with a partition for a moment, so each round may meet another one.
        for _ in 0..9 {
            let keyed = (0..9).map(|key: u32| {
                producer.produce(Message { key: key.to_string().into(), ..message(key, None) })
            });
            tokio::select! {
                biased;
                _ = join_all(keyed) => firsts[0] += 1,
                free = produce(&session, "no key", None) => firsts[1] += free.map_or(0, |()| 1),
            }
        }

        assert_eq!(firsts, [0, 9], "how often those with keys were first, and how often the one without");
    });
}
