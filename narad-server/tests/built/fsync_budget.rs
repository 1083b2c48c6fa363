//! Runs the built binary with a budget of fsyncs.

use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use test_support::real_broker::{Broker, Client, serve};
use tokio::task::JoinSet;

const BUDGET: f64 = 200.0;
const PRODUCERS: usize = 64;

/// Returns the fsyncs of all logs so far.
async fn fsyncs(client: &Client) -> f64 {
    let metrics = client.get("/metrics").await.body;
    let counts =
        metrics.lines().filter(|line| line.starts_with("narad_storage_fsync_duration_seconds_count"));
    counts.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_producers_stay_within_the_budget_and_a_kill_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = serve(dir.path());
    command.env("NARAD_STORAGE_SYNC", format!(r#"{{"name":"budget","fsyncs_per_second":{BUDGET}}}"#));
    let mut broker = Broker::start_with(command).await;
    let (accepted, began) = (Arc::new(Mutex::new(Vec::new())), Instant::now());
    // Each topic has a policy of its own, and they share one budget.
    for topic in ["a", "b"] {
        broker.create_topic(topic).await;
    }
    let mut producers = JoinSet::new();
    for producer in 0..PRODUCERS {
        let (client, accepted) = (broker.client(["a", "b"][producer % 2]), Arc::clone(&accepted));
        producers.spawn(async move {
            for payload in (0..).map(|n| format!("p{producer}.{n}")) {
                let Some(status) = client.try_produce("", &payload).await else { return };
                assert_eq!(status, 202);
                accepted.lock().push(payload);
            }
        });
    }

    while began.elapsed() < Duration::from_secs(3) || accepted.lock().len() < 1000 {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let (count, seconds) = (fsyncs(&broker.client("a")).await, began.elapsed().as_secs_f64());
    broker.kill();
    producers.join_all().await;

    assert!(count > 0.0 && count <= BUDGET * seconds, "{count} fsyncs in {seconds} s");
    let broker = Broker::start(dir.path()).await;
    broker.client("a").settled().await;
    let mut stored = HashSet::new();
    for (topic, partition) in ["a", "b"].into_iter().flat_map(|topic| (0..3).map(move |n| (topic, n))) {
        for (_, payload) in broker.client(topic).replay(partition, 0).await {
            stored.insert(payload.unwrap());
        }
    }
    assert_eq!(accepted.lock().iter().find(|payload| !stored.contains(*payload)), None, "lost");
}
