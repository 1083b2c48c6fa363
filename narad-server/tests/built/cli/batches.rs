//! `narad pub --lines` sends batches, keeps the order of the lines, and still accounts for each line.

use std::{io::Write, process::Stdio, time::Duration};

use serde_json::{Value, json};
use test_support::http_support::Narad;

use super::stub::{Answer, Asked, Ran, Stub, broker_with_topic, narad};

/// Publishes `lines` from a file, to the topic `t`.
async fn publish(address: &str, lines: &[String], options: &[&str]) -> Ran {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, lines.join("\n")).unwrap();
    let args = ["--json", "pub", "t", "--lines", file.path().to_str().unwrap()];
    narad(address, &[&args, options].concat(), b"").await
}

fn numbers(count: usize) -> Vec<String> {
    (1..=count).map(|number| number.to_string()).collect()
}

fn sizes(stub: &Stub) -> Vec<usize> {
    stub.asked().iter().map(|asked| asked.payloads().len()).collect()
}

/// Returns the first `count` messages of a partition of `t`.
async fn stored(narad: &Narad, partition: u32, count: usize) -> Vec<Value> {
    let mut messages = Vec::new();
    while messages.len() < count {
        let from = messages.len();
        let path = format!("/v1/topics/t/consume?partition={partition}&offset={from}&max=1000&wait=30s");
        messages.extend(narad.get(&path).await.json()["messages"].as_array().unwrap().iter().cloned());
        assert!(messages.len() > from, "only {from} of {count} messages are stored");
    }
    messages
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_grow_to_a_thousand_lines_or_to_in_flight() {
    for (options, expected) in [
        (&[][..], &[64, 128, 256, 512, 1000, 540][..]),
        (&["--in-flight", "1024"], &[64, 128, 256, 512, 1000, 540]),
        (&["--in-flight", "600"], &[64, 128, 256, 512, 600, 600, 340]),
    ] {
        let stub = Stub::start(|_| Answer::status(202)).await;

        let ran = publish(stub.address(), &numbers(2500), options).await;

        assert_eq!((ran.status, sizes(&stub)), (0, expected.to_vec()), "{}", ran.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_shrink_after_a_rate_limit_has_held_one_up() {
    let stub = Stub::start(|_| Answer::status(202)).await;
    stub.script("produce", [Answer::status(202), Answer(429, Some(0), Vec::new())]);

    let ran = publish(stub.address(), &numbers(300), &[]).await;

    assert_eq!((ran.status, sizes(&stub)), (0, vec![64, 128, 128, 64, 44]), "{}", ran.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_that_the_broker_names_goes_alone_and_leaves_batches_large() {
    let stub = Stub::start(|asked| match asked.payloads().iter().position(|payload| payload == "50") {
        Some(index) => Answer::body(400, &format!(r#"{{"error":"message {index}: not this one"}}"#)),
        None => Answer::status(202),
    })
    .await;
    let mut lines = numbers(200);
    lines[9].clear();

    let ran = publish(stub.address(), &lines, &[]).await;

    assert_eq!((ran.status, sizes(&stub)), (1, vec![63, 48, 1, 98, 52]), "{}", ran.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_batches_do_not_grow_towards_the_timeout() {
    for (key, expected) in [("k".repeat(2000), &[64, 64, 22][..]), ("k".to_owned(), &[64, 86])] {
        let stub = Stub::start(|asked| {
            if asked.payloads()[0] == "1" {
                std::thread::sleep(Duration::from_millis(1300));
            }
            Answer::status(202)
        })
        .await;

        let ran = publish(stub.address(), &numbers(150), &["--wait", "5s", "--key", &key]).await;

        assert_eq!((ran.status, &*sizes(&stub)), (0, expected), "{}", ran.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_lines_and_long_keys_make_smaller_batches() {
    let key = "k".repeat(60_000);
    for (line, options) in [("x".repeat(60_000), &[][..]), ("x".to_owned(), &["--key", &key])] {
        let stub = Stub::start(|_| Answer::status(202)).await;

        let ran = publish(stub.address(), &vec![line; 50], options).await;

        assert_eq!((ran.status, stub.produced().len()), (0, 50), "{}", ran.stderr);
        assert!(stub.asked().iter().all(|asked| asked.body.len() < 1_200_000));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_keeps_the_order_of_the_file_around_the_lines_that_a_schema_refuses() {
    let schema = json!({"type": "object", "required": ["n"]});
    let narad =
        broker_with_topic(&json!({"name": "t", "partitions": 1, "ordered": true, "schema": schema})).await;
    let (bad, failed) = ([1, 700, 701, 1500], tempfile::NamedTempFile::new().unwrap());
    // Small batches go through the journal, and large ones straight to the partition.
    let line = |n: usize| match n {
        _ if bad.contains(&n) => format!("bad {n}"),
        _ => json!({"n": n, "pad": "x".repeat(if n.is_multiple_of(150) { 70_000 } else { 1 })}).to_string(),
    };
    let lines: Vec<String> = (1..=1500).map(line).collect();

    let ran =
        publish(&narad.url(""), &lines, &["--key", "k", "--failed", failed.path().to_str().unwrap()]).await;

    let mut refused = ran.objects();
    assert_eq!((ran.status, &refused.pop().unwrap()["accepted"]), (1, &json!(1496)), "{}", ran.stderr);
    assert_eq!(refused.iter().map(|line| line["line"].clone()).collect::<Vec<_>>(), bad);
    assert_eq!(std::fs::read_to_string(&failed).unwrap(), "bad 1\nbad 700\nbad 701\nbad 1500\n");
    let order: Vec<Value> =
        stored(&narad, 0, 1496).await.iter().map(|message| message["payload"]["n"].clone()).collect();
    assert_eq!(order, (1..=1500).filter(|n| !bad.contains(n)).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_of_a_batch_is_stored_like_a_single_message() {
    let narad = broker_with_topic(&json!({"name": "t", "partitions": 3})).await;
    let lines = [" [1, 2] ", "\"quoted\"", "größe \\ \""].map(String::from);
    let options = [
        &["--key", "a \"key\"", "--partition", "2", "--deliver-at", "2020-01-31T09:00:00Z"][..],
        &["-H", "Zone= eu ", "-H", "a=größe", "-H", "zone=us", "-H", "empty="],
    ]
    .concat();

    for in_flight in ["1", "3"] {
        let ran =
            publish(&narad.url(""), &lines, &[&options[..], &["--in-flight", in_flight]].concat()).await;
        assert_eq!(ran.status, 0, "{}", ran.text());
    }

    let content =
        |message: &Value| ["key", "headers", "payload", "payload_type"].map(|name| message[name].clone());
    let messages: Vec<_> = stored(&narad, 2, 6).await.iter().map(content).collect();
    assert_eq!(messages[..3], messages[3..]);
    assert_eq!(messages[3][1]["zone"], json!(["eu", "us"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_line_of_a_batch_has_the_delay() {
    let narad = broker_with_topic(&json!({"name": "t", "partitions": 1})).await;

    let ran = publish(&narad.url(""), &numbers(2), &["--deliver-after", "1h"]).await;

    assert_eq!(ran.status, 0, "{}", ran.text());
    for message in stored(&narad, 0, 2).await {
        assert!(message["headers"]["narad-deliver-at"].is_string(), "{message}");
    }
    narad.get("/v1/topics/t/consume").await.is(204);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_refuses_batches_gets_single_lines_in_order() {
    for status in [400, 404, 405, 413] {
        let stub =
            Stub::start(move |asked| Answer::status(if asked.is_batch() { status } else { 202 })).await;

        let ran = publish(stub.address(), &numbers(20), &[]).await;

        assert_eq!(ran.status, 0, "{}", ran.text());
        let singles = stub.asked().into_iter().filter(|asked| !asked.is_batch());
        assert_eq!(singles.map(|asked| asked.body).collect::<Vec<_>>(), numbers(20));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_may_have_been_stored_is_not_sent_again() {
    let stub = Stub::start(|_| Answer::status(202)).await;
    stub.script("produce", [Answer::status(500)]);
    let lines = ["a", "", "b", "c"].map(String::from);

    let ran = publish(stub.address(), &lines, &["--in-flight", "3"]).await;

    let objects = ran.objects();
    for (object, line) in objects.iter().zip([1, 3]) {
        assert_eq!((&object["line"], &object["outcome"]), (&json!(line), &json!("unknown")));
    }
    assert_eq!((&objects[2]["accepted"], &objects[2]["empty"]), (&json!(1), &json!(1)));
    assert_eq!(stub.asked().iter().flat_map(Asked::payloads).collect::<Vec<_>>(), ["a", "b", "c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_of_a_slow_pipe_does_not_wait_for_the_next() {
    let stub = Stub::start(|_| Answer::status(202)).await;
    let mut command = test_support::clean_env::narad();
    command.args(["pub", "t", "--lines", "-"]).env("NARAD_ADDR", stub.address());
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();

    for count in 1..=3 {
        writeln!(child.stdin.as_ref().unwrap(), "{count}").unwrap();
        let arrived = async {
            while stub.produced().len() < count {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), arrived).await.unwrap();
    }

    assert!(tokio::task::spawn_blocking(move || child.wait()).await.unwrap().unwrap().success());
    assert_eq!(stub.produced(), numbers(3));
}
