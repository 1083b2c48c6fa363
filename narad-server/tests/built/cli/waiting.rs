//! Tests that `narad pub` and `narad sub` say why they wait, and give up when waiting cannot help.

use std::{net::TcpListener, time::Duration};

use super::stub::{Answer, Stub, narad};

#[tokio::test(flavor = "multi_thread")]
async fn the_first_refusal_is_reported() {
    let stub = Stub::start(|_| Answer::status(202)).await;
    stub.script("produce", [Answer::body(503, r#"{"error":"the disk is full"}"#)]);

    let ran = stub.narad(&["pub", "t", "hello"], b"").await;

    assert_eq!(ran.status, 0, "{}", ran.stderr);
    assert!(ran.stderr.contains("the disk is full") && ran.stderr.contains("trying again"), "{}", ran.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_not_served_is_asked_once() {
    for command in [&["pub", "t", "hello"][..], &["sub", "t"]] {
        let stub = Stub::start(|_| Answer(503, Some(60), r#"{"error":"t is not served"}"#.into())).await;

        let ran = stub.narad(command, b"").await;

        assert_eq!((ran.status, stub.asked().len()), (1, 1), "{}", ran.stderr);
        assert!(ran.stderr.contains("t is not served"), "{}", ran.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_bounds_the_time_for_a_broker_that_hangs() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let lines = "a line\n".repeat(20);

    let all = futures_util::future::join_all([
        narad(&address, &["pub", "t", "hello", "--wait", "1s"], b""),
        narad(&address, &["pub", "t", "--lines", "-", "--in-flight", "1", "--wait", "1s"], lines.as_bytes()),
        narad(&address, &["sub", "t", "--wait", "1s"], b""),
    ]);

    // Without `--wait`, they give up after 30 seconds.
    for ran in tokio::time::timeout(Duration::from_secs(29), all).await.unwrap() {
        assert!(ran.status == 1 && ran.stderr.contains("no answer"), "{}", ran.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_lifts_the_limit_of_retries() {
    for command in [&["pub", "t", "hello", "--wait", "1m"][..], &["pub", "t", "--lines", "-", "--wait", "1m"]]
    {
        let stub = Stub::start(|_| Answer::status(202)).await;
        stub.script("produce", [(); 10].map(|()| Answer(429, Some(0), r#"{"error":"too fast"}"#.into())));

        let ran = stub.narad(command, b"hello\n").await;

        assert_eq!((ran.status, stub.asked().len()), (0, 11), "{}", ran.stderr);
    }
}
