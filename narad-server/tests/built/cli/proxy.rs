//! `narad pub` and `narad sub` wait through the errors of a proxy, and neither lose nor repeat a message.

use std::time::Duration;

use serde_json::json;
use test_support::http_support::Narad;

use super::stub::{Answer, Stub, broker_with_topic, narad};
use crate::proxy::{
    Proxy,
    Step::{self, Page, Pass, ReplaceAnswer},
};

const PAGE: &str = "<html>no server</html>";

/// Starts a proxy that takes a step for each request, and then passes all on. Returns its address.
async fn proxy(broker: &Narad, steps: &[Step]) -> String {
    let proxy = Proxy::start(broker.url("")).await;
    proxy.script("", steps.iter().cloned());
    proxy.url
}

/// Starts a broker whose topic `t` has one partition with these messages.
async fn broker_with(messages: &[&'static str]) -> Narad {
    let broker = broker_with_topic(&json!({"name": "t", "partitions": 1})).await;
    for (offset, message) in messages.iter().enumerate() {
        broker.post("/v1/topics/t/produce", *message).await.is(202);
        broker.get(&format!("/v1/topics/t/consume?partition=0&offset={offset}&max=1&wait=30s")).await.is(200);
    }
    broker
}

#[tokio::test(flavor = "multi_thread")]
async fn each_way_to_publish_stores_its_messages_once() {
    let broker = broker_with(&[]).await;
    for (options, input) in [
        (&["a"][..], ""),
        (&[], "a"),
        (&["--lines", "-"], "b\nc\n"),
        (&["--lines", "-", "--in-flight", "1"], "d\nd\n"),
    ] {
        let address =
            proxy(&broker, &[Page(502, PAGE), ReplaceAnswer(503, PAGE), ReplaceAnswer(504, PAGE)]).await;

        let ran = narad(&address, &[&["pub", "t"], options].concat(), input.as_bytes()).await;

        assert_eq!(ran.status, 0, "{}", ran.stderr);
        assert!(!ran.stderr.contains("<html>"), "{}", ran.stderr);
    }
    broker.post("/v1/topics/t/produce", "end").await.is(202);
    let stored = narad(&broker.url(""), &["sub", "t", "--max", "7"], b"").await;
    assert_eq!(stored.text(), "a\na\nb\nc\nd\nd\nend\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_stays_unknown_if_a_later_attempt_is_refused_and_publishing_stops() {
    for last in [Answer::status(502), Answer::status(503), Answer::body(503, r#"{"error":"not ready"}"#)] {
        let stub = Stub::start(|_| Answer::status(202)).await;
        stub.script("produce", [Answer::status(504), last]);
        let args = ["--json", "pub", "t", "--lines", "-", "--in-flight", "1", "--retries", "1"];

        let ran = stub.narad(&args, b"a\nb\n").await;

        let objects = ran.objects();
        assert_eq!((ran.status, &objects[0]["outcome"]), (1, &json!("unknown")));
        assert_eq!(objects[1]["stopped_at_line"], 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_takes_the_page_of_a_proxy_for_a_success() {
    let commands = [
        "pub t a",
        "pub t --lines - --in-flight 1",
        "pub t --lines -",
        "sub t --wait 0",
        "server ready",
        "topic groups t --remove g",
        "topic detach t child",
        "user token rm ann 1",
    ];
    for (status, page) in [
        (200, "<html>Back soon</html>"),
        (200, ""),
        (202, r#"{"status":"queued"}"#),
        (200, r#"{"status":"away"}"#),
    ] {
        let stub = Stub::start(move |_| Answer::body(status, page)).await;
        for command in commands {
            let ran = stub.narad(&Vec::from_iter(command.split(' ')), b"a\nb\n").await;

            assert_eq!(ran.status, 1, "{command} after {status} {page}: {}", ran.stderr);
            assert!(ran.stderr.contains("is it a narad broker?"), "{command}: {}", ran.stderr);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_may_be_stored_is_not_sent_again_in_parts() {
    let stub =
        Stub::start(|asked| Answer::status(if asked.payloads().contains(&"bad".into()) { 400 } else { 202 }))
            .await;
    stub.script("produce", [Answer::status(502)]);

    let ran = stub.narad(&["pub", "t", "--lines", "-"], b"a\nbad\nb\n").await;

    assert!(ran.text().starts_with("0 accepted, 3 failed (3 of them unknown"), "{}", ran.text());
    assert_eq!(stub.asked().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_way_to_read_goes_on_and_an_ack_whose_answer_is_lost_counts() {
    let broker = broker_with(&["a", "b"]).await;
    let reading = [Page(502, PAGE), Pass, Page(504, PAGE), ReplaceAnswer(503, PAGE)];
    let of_group = [Page(502, PAGE), Page(502, PAGE), Pass, Page(503, PAGE), ReplaceAnswer(504, PAGE)];
    for (command, steps) in [
        (&["sub", "t", "--peek"][..], &reading[..]),
        (&["replay", "t"], &reading),
        (&["sub", "t", "--wait", "0"], &reading),
        (&["sub", "t", "--max", "2", "--group", "g", "--start", "earliest"], &of_group),
    ] {
        let ran = narad(&proxy(&broker, steps).await, command, b"").await;

        assert_eq!((ran.status, &*ran.text()), (0, "a\nb\n"), "{command:?}: {}", ran.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn polls_get_shorter_than_the_timeout_of_the_proxy() {
    let broker = broker_with(&[]).await;
    let impatient =
        test_support::clean_env::client_builder().timeout(Duration::from_secs(1)).build().unwrap();
    let address = Proxy::start_with(broker.url(""), impatient).await.url;

    let ran = narad(&address, &["sub", "t", "--wait", "1500ms"], b"").await;

    assert_eq!(ran.status, 0, "{}", ran.stderr);
    assert!(ran.stderr.contains("504"), "{}", ran.stderr);
}
