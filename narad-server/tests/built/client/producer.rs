//! The producer stores each message once and unchanged, and tells its outcome.

use std::{
    iter::repeat_n,
    sync::{Arc, Mutex},
    time::{Duration, Instant, UNIX_EPOCH},
};

use futures_util::{FutureExt, future::join_all};
use narad_client::{Client, ErrorKind, NewMessage};
use serde_json::json;
use test_support::real_broker::Broker;
use tokio::{sync::Notify, time::timeout};

use super::{DEADLINE, broker_with, stored, texts, until};
use crate::proxy::{
    Proxy,
    Step::{Away, Hold, Limit, LoseAnswer, Refuse},
};

/// Returns a payload that fills a batch, so that the next message begins another one.
fn whole_batch() -> String {
    "x".repeat(1 << 20)
}

#[tokio::test(flavor = "multi_thread")]
async fn repeats_store_nothing_twice_and_keep_the_order_of_each_key() {
    let (broker, client) = broker_with(|topic| topic.partitions(3)).await;
    let proxy = Proxy::start(broker.url("")).await;
    proxy.script(
        "produce",
        [LoseAnswer, Refuse(502), LoseAnswer, Refuse(500), Refuse(503), Refuse(520), LoseAnswer],
    );
    let producer = proxy.client().producer("t");

    for number in 0..3000 {
        let key = format!("k{}", number % 7);
        producer.send(NewMessage::json(&number).unwrap().key(&key)).await.unwrap();
    }
    producer.close().await.unwrap();

    let messages = stored(&client, "t").await;
    for key in 0..7 {
        let of_key = messages.iter().filter(|message| message.key == format!("k{key}").as_bytes());
        let numbers: Vec<u32> = of_key.map(|message| message.json().unwrap()).collect();
        assert_eq!(numbers, (key..3000).step_by(7).collect::<Vec<_>>());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_after_a_crash_of_the_broker_stores_nothing_twice() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = Broker::start(dir.path()).await;
    broker.create_topic("t").await;
    let proxy = Proxy::start(broker.url()).await;
    proxy.script("produce", repeat_n(LoseAnswer, 1000));
    let client = proxy.client();
    let sent = client.producer("t").send("once").await.unwrap();
    until(async || stored(&client, "t").await.len() == 1).await;

    broker.kill();
    let broker = Broker::start(dir.path()).await;
    proxy.pass_all_to(broker.url());

    sent.await.unwrap();
    assert_eq!(texts(&stored(&client, "t").await), ["once"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_waits_as_long_as_retry_after_says() {
    let (broker, _) = broker_with(|topic| topic).await;
    let proxy = Proxy::start(broker.url("")).await;
    proxy.script("produce", [Limit(1), Away(1)]);

    proxy.client().producer("t").send("a").await.unwrap().await.unwrap();

    let asked = proxy.asked("produce");
    assert_eq!(asked.len(), 3);
    assert!(asked.windows(2).all(|pair| pair[1].arrived - pair[0].arrived >= Duration::from_secs(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn after_the_timeout_the_error_says_whether_the_message_can_be_stored() {
    let (broker, _) = broker_with(|topic| topic).await;
    for (steps, kind) in [
        (vec![Limit(3600)], ErrorKind::Unavailable),
        (vec![LoseAnswer, Limit(3600)], ErrorKind::OutcomeUnknown),
    ] {
        let proxy = Proxy::start(broker.url("")).await;
        proxy.script("produce", steps);
        // Even this client gives up before the broker forgets the idempotency key.
        let producer = Client::builder(&proxy.url).timeout(Duration::MAX).build().unwrap().producer("t");

        let sent = producer.send("a").await.unwrap();

        assert_eq!(sent.await.unwrap_err().kind(), kind);
        assert_eq!(producer.flush().await.unwrap_err().kind(), kind);
        producer.flush().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_that_wait_through_an_outage_fail_with_the_first_and_later_ones_go_on() {
    let (broker, client) = broker_with(|topic| topic).await;
    let failing = Proxy::start(broker.url("")).await;
    failing.script("produce", [Refuse(502)]);
    let holding = Proxy::start(failing.url.clone()).await;
    let gate = Arc::new(Notify::new());
    holding.script("produce", [Hold(Arc::clone(&gate))]);
    let timeout = Duration::from_millis(40);
    let producer = Client::builder(&holding.url).timeout(timeout).build().unwrap().producer("t");
    let first = producer.send(NewMessage::new(&whole_batch()).key("k")).await.unwrap();
    let behind = producer.send(NewMessage::new("behind").key("k")).await.unwrap();
    let queued = Instant::now();

    until(async || queued.elapsed() > timeout).await;
    gate.notify_one();

    assert_eq!(first.await.unwrap_err().kind(), ErrorKind::OutcomeUnknown);
    assert_eq!(behind.await.unwrap_err().kind(), ErrorKind::Unavailable);
    let later = async || producer.send(NewMessage::new("later").key("k")).await.unwrap().await.is_ok();
    until(later).await;
    assert_eq!(texts(&stored(&client, "t").await), ["later"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_message_of_a_batch_fails_alone() {
    let (broker, client) = broker_with(|topic| topic.set("schema", json!({"type": "integer"}))).await;
    let proxy = Proxy::start(broker.url("")).await;
    let gate = Arc::new(Notify::new());
    proxy.script("produce", [Hold(Arc::clone(&gate))]);
    let producer = proxy.client().producer("t");
    let mut sent = Vec::new();
    for payload in ["0", "1", "2", "\"three\"", "4", "", "6"] {
        sent.push(producer.send(NewMessage::new(payload).key("k")).await.unwrap());
    }

    gate.notify_one();
    let outcomes = join_all(sent).await;

    let failed: Vec<usize> = (0..7).filter(|index| outcomes[*index].is_err()).collect();
    assert_eq!(failed, [3, 5]);
    let error = outcomes[3].as_ref().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert!(error.to_string().starts_with("payload: not what version 1 of the schema"), "{error}");
    assert_eq!(texts(&stored(&client, "t").await), ["0", "1", "2", "4", "6"]);
    assert!(proxy.asked("produce").iter().any(|asked| asked.body.matches("\x01k").count() > 1), "no batch");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_is_too_large_for_a_proxy_goes_in_parts() {
    let (broker, client) = broker_with(|topic| topic).await;
    let proxy = Proxy::start(broker.url("")).await;
    let gate = Arc::new(Notify::new());
    proxy.script("produce", [Hold(Arc::clone(&gate)), Refuse(413)]);
    let producer = proxy.client().producer("t");
    let mut payloads = vec![whole_batch()];
    payloads.extend((0..50).map(|number| number.to_string()));
    for payload in &payloads {
        producer.send(NewMessage::new(payload).key("k")).await.unwrap();
    }

    gate.notify_one();
    producer.close().await.unwrap();

    assert!(texts(&stored(&client, "t").await) == payloads);
}

#[tokio::test(flavor = "multi_thread")]
async fn payloads_keys_and_headers_arrive_byte_for_byte() {
    let (_broker, client) = broker_with(|topic| topic).await;
    check_bytes(&client).await;
}

/// Sends ten awkward messages to the empty topic `t`, and reads them back.
async fn check_bytes(client: &Client) {
    let all_bytes: Vec<u8> = (0..=255).collect();
    let largest = vec![0xFF; 1 << 20];
    let payloads: [&[u8]; 10] = [
        &all_bytes,
        &largest,
        b"{\"a\": 1.0,\n\"a\":2}",
        b" [1]\n",
        b"\"quoted\"",
        b"null",
        b"plain \"text\"",
        b"1},{\"payload\":2",
        b"\"\xFF\"",
        b"\"\\ud800\"",
    ];
    let producer = client.producer("t");

    for payload in payloads {
        let message = NewMessage::new(payload).key(b"\xFF\0").header("Raw", b"\xFE").header("n", "\"1\"");
        producer.send(message.header("n", "2")).await.unwrap();
    }
    producer.flush().await.unwrap();

    let messages = stored(client, "t").await;
    assert!(messages.iter().map(|message| &*message.payload).eq(payloads));
    let header = |name: &str, value: &[u8]| (name.to_owned(), Some(value.to_vec()));
    assert_eq!(messages[0].headers, [header("Raw", b"\xFE"), header("n", b"\"1\""), header("n", b"2")]);
    assert_eq!(messages[0].key, b"\xFF\0");
    let too_large = producer.send(&vec![0; (1 << 20) + 1]).await.unwrap_err();
    assert_eq!(too_large.kind(), ErrorKind::Invalid);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_can_have_a_time_or_be_a_tombstone() {
    let (broker, client) = broker_with(|topic| topic.set("compaction", "tombstones")).await;
    let producer = client.producer("t");
    let at_ms = UNIX_EPOCH.elapsed().unwrap().as_secs() * 1000 + 3_600_000;

    producer.send(NewMessage::new("a").delay(Duration::from_secs(3600))).await.unwrap();
    producer.flush().await.unwrap();
    let at = UNIX_EPOCH + Duration::from_millis(at_ms);
    producer.send(NewMessage::new("b").deliver_at(at)).await.unwrap();
    producer.flush().await.unwrap();
    producer.send(NewMessage::tombstone("c")).await.unwrap();
    producer.close().await.unwrap();

    let messages = stored(&client, "t").await;
    assert!(messages[0].header("narad-deliver-at").is_some());
    assert_eq!(messages[1].header("narad-deliver-at"), Some(&*at_ms.to_string()));
    assert!(messages[2].is_tombstone && !messages[1].is_tombstone);
    assert_eq!(broker.get("/v1/topics/t/consume?wait=10s").await.json()["key"], "c");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_buffer_makes_the_sender_wait() {
    let (broker, client) = broker_with(|topic| topic).await;
    let proxy = Proxy::start(broker.url("")).await;
    let gate = Arc::new(Notify::new());
    proxy.script("produce", [Hold(Arc::clone(&gate))]);
    let producer = proxy.client().producer("t");
    let clone = producer.clone().buffer_bytes(1);
    producer.send("a").await.unwrap();

    assert!(tokio::task::unconstrained(producer.send("dropped")).now_or_never().is_none());
    gate.notify_one();
    producer.send("b").await.unwrap();

    producer.close().await.unwrap();
    assert_eq!(clone.send("closed").await.unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(texts(&stored(&client, "t").await), ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_message_for_a_missing_topic_fails_with_its_name() {
    let (_broker, client) = broker_with(|topic| topic).await;
    let producer = client.producer("missing");
    let mut sent = Vec::new();

    for _ in 0..500 {
        sent.push(producer.send("a").await.unwrap());
    }

    for outcome in join_all(sent).await {
        let error = outcome.unwrap_err();
        assert!(error.kind() == ErrorKind::NotFound && error.to_string().contains("missing"), "{error}");
    }
}

#[tokio::test]
async fn a_failure_that_the_sender_does_not_await_is_logged() {
    let proxy = Proxy::start(String::new()).await;
    proxy.script("produce", [Refuse(401)]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let log =
        tracing_subscriber::fmt().with_ansi(false).with_writer(Mutex::new(file.reopen().unwrap())).finish();
    // With only one subscriber, tracing lets another test's thread turn a line off for all threads.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    // The runtime of this test has one thread, so the producer logs here.
    let _logging = tracing::subscriber::set_default(log);
    let logged = || std::fs::read_to_string(file.path()).unwrap();

    proxy.client().producer("t").send("a").await.unwrap();

    until(async || logged().contains("ERROR")).await;
    assert!(logged().contains(r#"unauthorized (401 Unauthorized) topic="t" count=1"#), "{}", logged());
}

#[tokio::test(flavor = "multi_thread")]
async fn in_an_outage_a_fresh_message_does_not_fail_for_the_age_of_its_batch() {
    let (broker, client) = broker_with(|topic| topic).await;
    let failing = Proxy::start(broker.url("")).await;
    failing.script("produce", [Refuse(502)]);
    let holding = Proxy::start(failing.url.clone()).await;
    let gate = Arc::new(Notify::new());
    holding.script("produce", [Hold(Arc::clone(&gate))]);
    let timeout = Duration::from_secs(2);
    let producer = Client::builder(&holding.url).timeout(timeout).build().unwrap().producer("t");
    let first = producer.send(NewMessage::new(&whole_batch()).key("k")).await.unwrap();
    producer.send(NewMessage::new("old").key("k")).await.unwrap();
    let queued = Instant::now();
    until(async || queued.elapsed() > timeout + timeout / 4).await;

    let fresh = producer.send(NewMessage::new("fresh").key("k")).await.unwrap();
    gate.notify_one();

    first.await.unwrap_err();
    fresh.await.unwrap();
    assert_eq!(texts(&stored(&client, "t").await), ["old", "fresh"]);
}

#[tokio::test]
async fn a_refusal_after_an_attempt_in_doubt_leaves_the_batch_whole_and_unknown() {
    for refusal in [400, 404, 413] {
        let proxy = Proxy::start(String::new()).await;
        proxy.script("produce", [Refuse(500), Refuse(refusal), Refuse(refusal), Refuse(refusal)]);
        let producer = proxy.client().producer("t");

        // The runtime of this test has one thread, so both share a batch.
        let sent = [producer.send("a").await.unwrap(), producer.send("b").await.unwrap()];

        for outcome in join_all(sent).await {
            assert_eq!(outcome.unwrap_err().kind(), ErrorKind::OutcomeUnknown, "{refusal}");
        }
        assert_eq!(proxy.asked("produce").len(), 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_outlives_a_runtime_that_ends_under_it() {
    let (broker, client) = broker_with(|topic| topic).await;
    let proxy = Proxy::start(broker.url("")).await;
    proxy.script("produce", [Limit(100)]);
    let producer = proxy.client().producer("t");
    let send = async |payload: &str| producer.send(NewMessage::new(payload).key("k")).await.unwrap();
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();

    let sent = tokio::task::block_in_place(|| {
        let [begun, behind] = runtime().block_on(async {
            let begun = send("begun").await;
            until(async || !proxy.asked("produce").is_empty()).await;
            [begun, send("behind").await]
        });
        [begun, behind, runtime().block_on(send("never polled"))]
    });

    let outcomes = timeout(DEADLINE, join_all(sent)).await.unwrap();
    let kinds: Vec<_> = outcomes.into_iter().map(|outcome| outcome.unwrap_err().kind()).collect();
    assert_eq!(kinds, [ErrorKind::OutcomeUnknown, ErrorKind::Unavailable, ErrorKind::Unavailable]);
    producer.flush().await.unwrap_err();
    send("later").await;
    timeout(DEADLINE, producer.flush()).await.unwrap().unwrap();
    assert_eq!(texts(&stored(&client, "t").await), ["later"]);
}
