//! `narad sub | worker` acks only what the worker has read.

use std::{
    io::{BufRead, BufReader},
    process::{Child, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use test_support::http_support::Narad;
use tokio::task::spawn_blocking;

use super::stub::{broker_with_topic, narad};

/// Starts a broker whose topic `t` has the messages 0 to 199, and `narad sub` into a pipe.
async fn subscribed() -> (Narad, Child) {
    let topic = json!({"name": "t", "partitions": 1, "visibility_timeout_ms": 3_600_000});
    let broker = broker_with_topic(&topic).await;
    let messages = Vec::from_iter((0..200).map(|number| json!({"payload": number})));
    broker.post("/v1/topics/t/produce/batch", json!({"messages": messages}).to_string()).await.is(202);
    let mut command = test_support::clean_env::narad();
    command.args(["--server", &broker.server.addr().to_string(), "sub", "t"]);
    let child = command.stdout(Stdio::piped()).spawn().unwrap();
    (broker, child)
}

/// Consumes what is left of the topic, and returns the numbers in their order.
async fn rest(broker: &Narad) -> Vec<u32> {
    let ran = narad(&broker.server.addr().to_string(), &["sub", "t", "--wait", "1s"], b"").await;
    let mut numbers = Vec::from_iter(ran.text().lines().map(|line| line.parse::<u32>().unwrap()));
    numbers.sort_unstable();
    numbers
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_with_a_buffer_that_ends_loses_nothing_and_repeats_nothing() {
    let (broker, mut child) = subscribed().await;
    let worker = BufReader::new(child.stdout.take().unwrap());

    let read = spawn_blocking(move || worker.lines().take(20).count()).await.unwrap();
    let status = spawn_blocking(move || child.wait().unwrap()).await.unwrap();

    assert_eq!((read, status.code()), (20, Some(0)));
    assert_eq!(rest(&broker).await, Vec::from_iter(20..200));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signal_gives_back_what_a_stuck_worker_has_not_read() {
    let (broker, mut child) = subscribed().await;
    let mut worker = BufReader::new(child.stdout.take().unwrap()).lines();
    let read_one = move || worker.next().map(|line| (line.unwrap(), worker));
    let (first, _still_open) = spawn_blocking(read_one).await.unwrap().unwrap();

    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    let status = spawn_blocking(move || child.wait().unwrap()).await.unwrap();

    assert_eq!((&*first, status.code()), ("0", Some(0)));
    assert_eq!(rest(&broker).await, Vec::from_iter(1..200));
}
