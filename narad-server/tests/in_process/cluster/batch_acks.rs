//! An ack or a reject with several handles, at a node that does not own their partition.

use axum::{
    body::{Body, to_bytes},
    http::Request,
};
use futures_util::future::join_all;
use narad_core::identity::PartitionId;
use narad_server::http::{App, Link, Peer, protocol::Protocol, settings::Http};
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    cluster::support::{
        calm, contents, create, partition_at, produce, request, series, start_patient, stored, until,
    },
    sim_cluster::{PATIENCE, Point, SimCluster, simulate},
};

/// Returns a cluster, and the handle of a lease at each of `nodes`. The payloads are their indexes.
async fn leased<const N: usize>(nodes: [&str; N]) -> (SimCluster, [String; N]) {
    let cluster = start_patient(calm()).await;
    let session = cluster.session("a");
    // Messages of an ordered topic do not avoid a shard that is away.
    create(&session, "dead", json!({"ordered": true})).await;
    let topic = create(&session, "t", json!({"dead_letter": "dead"})).await;
    let mut handles = Vec::new();
    for (index, node) in nodes.into_iter().enumerate() {
        produce(&session, index, Some(partition_at(&cluster, &topic, node))).await.unwrap();
        let leased = session.consumer("t").unwrap().consume(request(PATIENCE)).await.unwrap();
        handles.push(leased[0].receipt.to_string());
    }
    (cluster, handles.try_into().unwrap())
}

/// Returns the payloads in each partition of the dead-letter topic.
async fn dead(cluster: &SimCluster) -> Vec<Vec<String>> {
    stored(cluster).await;
    let session = cluster.session("a");
    join_all((0..3).map(|partition| contents(&session, "dead", PartitionId(partition)))).await
}

async fn has_made(cluster: &SimCluster, count: usize, call: &str) -> bool {
    series(cluster, "a").await.contains(&format!("{{op=\"{call}\",outcome=\"ok\"}} {count}\n"))
}

/// Acks at the node `a`, and returns the status of each handle.
async fn ack(cluster: &SimCluster, query: &str, handles: &[impl Serialize]) -> Vec<Value> {
    let routes = App::new(cluster.nodes["a"].broker.clone(), Http::default()).routes();
    let body = Body::from(json!({"receipt_handles": handles}).to_string());
    let request =
        Request::post(format!("/v1/topics/t/ack?{query}")).header("host", "localhost").body(body).unwrap();
    let answer = routes.answer(request, Peer::default(), Link::default()).await.into_body();
    let answer: Value = serde_json::from_slice(&to_bytes(answer, usize::MAX).await.unwrap()).unwrap();
    let results = answer["results"].as_array().unwrap_or_else(|| panic!("{answer}"));
    results.iter().map(|result| result["status"].clone()).collect()
}

#[test]
fn a_partition_whose_call_hangs_holds_no_other_back() {
    simulate(async {
        let (cluster, [first, second]) = leased(["b", "c"]).await;
        let (hangs, answered) =
            (cluster.snares.set(Point::Before("settle")), cluster.snares.set(Point::After("settle")));
        let overtake = async {
            let _hangs = hangs.await;
            drop(answered.await);
        };
        let handles = ["no handle", &first, "0:99:1", &second, "nor this"];

        let (statuses, ()) = tokio::join!(ack(&cluster, "", &handles), overtake);

        assert_eq!(statuses, [400, 204, 410, 204, 400]);
    });
}

#[test]
fn the_handles_of_a_partition_share_a_call_and_of_a_repeated_one_the_first_counts() {
    simulate(async {
        let (cluster, [first, second, third]) = leased(["b", "c", "b"]).await;

        let statuses = ack(&cluster, "", &[&first, &second, &first, "4:0:1", "5:0:1", "5:1:1", &third]).await;

        assert_eq!(statuses, [204, 204, 410, 410, 410, 410, 204]);
        assert!(has_made(&cluster, 2, "settle").await);
    });
}

#[test]
fn a_node_that_is_away_fails_only_its_handles() {
    simulate(async {
        let (cluster, handles) = leased(["c", "b", "c"]).await;
        cluster.nodes["c"].to_nodes.set_cut(true);

        assert_eq!(ack(&cluster, "", &handles).await, [503, 204, 503]);
    });
}

#[test]
fn ms_32_rejects_share_calls_and_keep_their_order() {
    simulate(async {
        let (cluster, mut handles) = leased(["b", "c", "b", "b", "b", "b"]).await;
        handles.reverse();

        assert_eq!(ack(&cluster, "reject=true", &handles).await, [204; 6]);

        assert!(has_made(&cluster, 3, "reject").await);
        assert_eq!(dead(&cluster).await.concat().len(), 6);
        assert!(dead(&cluster).await.iter().all(|payloads| payloads.iter().rev().is_sorted()));
    });
}

#[test]
fn ms_32_rejects_are_copied_once_although_a_shard_of_the_dead_letter_topic_is_away() {
    simulate(async {
        let (cluster, handles) = leased(["b"; 3]).await;
        cluster.nodes["c"].to_nodes.set_cut(true);

        let mut statuses = ack(&cluster, "reject=true", &handles).await;

        statuses.sort_by_key(Value::as_u64);
        assert_eq!(statuses, [204, 204, 503]);
        cluster.nodes["c"].to_nodes.set_cut(false);
        until("the last one has moved", async || dead(&cluster).await.concat().len() >= 3).await;
        let mut all = dead(&cluster).await.concat();
        all.sort();
        assert_eq!(all, ["0", "1", "2"]);
    });
}
