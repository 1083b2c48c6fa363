//! An ack with several handles, at a node that does not own their partition.

use std::time::Duration;

use axum::{
    body::{Body, to_bytes},
    http::Request,
};
use narad_server::http::{App, Link, Peer, settings::Http};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::{
    sim_cluster::{PATIENCE, Point, SimCluster},
    support::{calm, create, partition_at, produce, request, start},
};

/// Returns a cluster, and the handles of two leases at its node `b`.
async fn leased() -> (SimCluster, [String; 2]) {
    let cluster = start(calm()).await;
    let session = cluster.session("a");
    let at_b = partition_at(&cluster, &create(&session, "t", json!({})).await, "b");
    let lease = async || {
        produce(&session, "m", Some(at_b)).await.unwrap();
        session.consumer("t").unwrap().consume(request(PATIENCE)).await.unwrap()[0].receipt.to_string()
    };
    let handles = [lease().await, lease().await];
    (cluster, handles)
}

/// Acks at the node `a`, and returns the status of each handle.
async fn ack(cluster: &SimCluster, handles: &[&str]) -> Vec<Value> {
    let routes = App::new(cluster.nodes["a"].broker.clone(), Http::default()).routes();
    let body = Body::from(json!({"receipt_handles": handles}).to_string());
    let request = Request::post("/v1/topics/t/ack").header("host", "localhost").body(body).unwrap();
    let answer = routes.answer(request, Peer::default(), Link::default()).await.into_body();
    let answer: Value = serde_json::from_slice(&to_bytes(answer, usize::MAX).await.unwrap()).unwrap();
    let results = answer["results"].as_array().unwrap_or_else(|| panic!("{answer}"));
    results.iter().map(|result| result["status"].clone()).collect()
}

#[tokio::test]
async fn a_handle_whose_call_hangs_holds_no_later_one_back() {
    let (cluster, [first, second]) = leased().await;
    let (hangs, answered) =
        (cluster.snares.set(Point::Before("settle")), cluster.snares.set(Point::After("settle")));
    let overtake = async {
        let _hangs = hangs.await;
        drop(answered.await);
    };
    let handles = ["no handle", &first, "0:99:1", &second, "nor this"];

    let (statuses, ()) = tokio::join!(ack(&cluster, &handles), overtake);

    assert_eq!(statuses, [400, 204, 410, 204, 400]);
}

#[tokio::test]
async fn of_a_repeated_handle_the_first_one_counts() {
    let (cluster, [first, _]) = leased().await;
    let hangs = cluster.snares.set(Point::Before("settle"));
    let delay = async {
        let _hangs = hangs.await;
        sleep(Duration::from_millis(200)).await;
    };
    let handles = [&*first; 2];

    let (statuses, ()) = tokio::join!(ack(&cluster, &handles), delay);

    assert_eq!(statuses, [204, 410]);
}
