//! MS-60, MS-61: reads by offset and by time, without leases.

use std::{
    fs,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use test_support::http_support::Narad;

#[easy_ext::ext]
impl Narad {
    /// Creates the topic `t`, whose files hold its messages in clear, and sends these messages to partition 0, one by one.
    async fn with_messages(self, payloads: &[&str]) -> Self {
        self.post("/v1/topics", json!({"name": "t", "codec": "none"}).to_string()).await.is(201);
        for payload in payloads {
            self.post("/v1/topics/t/produce?partition=0&key=k", (*payload).to_owned()).await.is(202);
        }
        self
    }

    /// Reads a run of partition 0.
    async fn run(&self, query: &str) -> Value {
        self.get(&format!("/v1/topics/t/consume?partition=0&{query}")).await.is(200).json()
    }
}

/// Returns the payloads of a run, and where the next one begins.
fn found(run: &Value) -> (Vec<&str>, u64) {
    let messages = run["messages"].as_array().unwrap();
    let payloads = messages.iter().map(|message| message["payload"].as_str().unwrap()).collect();
    (payloads, run["next_offset"].as_u64().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_60_a_run_is_read_without_leases() {
    let narad = Narad::start().await.with_messages(&["a", "b", "c", "d", "e"]).await;
    let run = narad.run("offset=0&max=2").await;
    assert_eq!(found(&run), (vec!["a", "b"], 2));
    assert_eq!(run["messages"][1], narad.run("offset=1").await, "as a replay of one message");
    assert_eq!(found(&narad.run("offset=2&max=1000").await), (vec!["c", "d", "e"], 5));
    for past in [5, 6, i64::MAX as u64] {
        assert_eq!(found(&narad.run(&format!("offset={past}&max=10")).await), (vec![], past));
    }
    let first = narad.get("/v1/topics/t/consume?partition=0").await.is(200).json();
    assert_eq!(first["offset"], 0, "nothing was leased or acked");
    for query in [
        "offset=0&max=2",
        "partition=3&offset=0&max=2",
        "partition=0&offset=0&max=0",
        "partition=0&offset=0&max=1001",
        "partition=0&offset=0&max=2&wait=5",
    ] {
        narad.get(&format!("/v1/topics/t/consume?{query}")).await.error(400);
    }
    narad.get("/v1/topics/nope/consume?partition=0&offset=0&max=2").await.error(404);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_60_a_run_waits_for_its_first_message() {
    let narad = Narad::start_with(|config| config.http.max_consume_wait.0 = Duration::from_secs(9)).await;
    let narad = narad.with_messages(&["a"]).await;
    let start = Instant::now();
    assert_eq!(found(&narad.run("offset=1&max=10&wait=200ms").await), (vec![], 1));
    assert!(start.elapsed() >= Duration::from_millis(200));
    assert_eq!(found(&narad.run("offset=0&max=10&wait=1m").await), (vec!["a"], 1), "there is one already");

    let (run, produced) = tokio::join!(narad.run("offset=1&max=10&wait=1m"), async {
        narad.until("/metrics", |metrics| metrics.text.contains("narad_http_requests_in_flight 2\n")).await;
        narad.post("/v1/topics/t/produce?partition=0", "b").await
    });
    produced.is(202);
    assert_eq!(found(&run), (vec!["b"], 2));
    let clamped = narad.get("/v1/topics/t/consume?partition=0&offset=0&max=1&wait=1m").await.is(200);
    assert_eq!(clamped.headers["x-narad-wait-clamped"], "9s");
    assert!(start.elapsed() < Duration::from_secs(9), "a wait went on to its end");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_60_a_shutdown_answers_a_run_that_waits() {
    let narad = Narad::start().await.with_messages(&["a"]).await;
    let url = narad.url("/v1/topics/t/consume?partition=0&offset=1&max=10&wait=10s");
    let waiting = tokio::spawn(test_support::http_support::answer(narad.client.get(url)));
    narad.until("/metrics", |metrics| metrics.text.contains("narad_http_requests_in_flight 2\n")).await;
    let start = Instant::now();
    narad.stop().await;
    assert_eq!(found(&waiting.await.unwrap().is(200).json()), (vec![], 1));
    assert!(start.elapsed() < Duration::from_secs(8), "it was answered when its wait was over");
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_60_an_answer_has_at_most_8_mib_and_the_next_run_goes_on_behind_it() {
    // In JSON, each of these bytes takes six bytes.
    let large = "\u{1}".repeat(1 << 19);
    let narad = Narad::start().await.with_messages(&[&large, &large, &large]).await;
    let answer = narad.get("/v1/topics/t/consume?partition=0&offset=0&max=10").await.is(200);
    assert!(answer.text.len() <= 8 << 20, "{}", answer.text.len());
    let run = answer.json();
    assert_eq!((found(&run).0.len(), found(&run).1), (2, 2));
    assert_eq!(found(&narad.run("offset=2&max=10").await).1, 3);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_60_damaged_messages_are_left_out() {
    let mut dir = Narad::start().await.with_messages(&["first"]).await.stop().await;
    // Each stop flushes, so each message gets a frame of its own.
    for payload in ["second", "third", "fourth"] {
        let narad = Narad::start_in(dir, |_| ()).await;
        narad.ready().await;
        narad.post("/v1/topics/t/produce?partition=0&key=k", payload).await.is(202);
        dir = narad.stop().await;
    }
    let segment = dir.path().join("topics/t/p00000/00000000000000000000.log");
    let mut bytes = fs::read(&segment).unwrap();
    for payload in ["first", "third"] {
        let at = bytes.windows(payload.len()).position(|part| part == payload.as_bytes()).unwrap();
        bytes[at] ^= 1;
    }
    fs::write(&segment, bytes).unwrap();
    let narad = Narad::start_in(dir, |_| ()).await;
    narad.ready().await;
    assert_eq!(found(&narad.run("offset=0&max=1").await), (vec!["second"], 2));
    assert_eq!(found(&narad.run("offset=2&max=10").await), (vec!["fourth"], 4));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_61_a_time_leads_to_the_first_message_since_then() {
    let narad = Narad::start().await.with_messages(&["a", "b", "c"]).await;
    let at = async |time: i64| -> Value {
        narad.get(&format!("/v1/topics/t/offsets?partition=0&time={time}")).await.is(200).json()
    };
    let first = at(0).await;
    let time = first["timestamp_ms"].as_i64().unwrap();
    assert_eq!(first, json!({"partition": 0, "offset": 0, "timestamp_ms": time}));
    assert_eq!(narad.run("offset=0").await["timestamp"], time / 1000);
    assert_eq!(at(time).await, first);
    assert!(at(time + 1).await["offset"].as_u64().unwrap() > 0);
    assert_eq!(at(i64::MAX).await, json!({"partition": 0, "offset": 3}));
    for query in ["time=0", "partition=0", "partition=3&time=0", "partition=0&time=-1", "partition=0&time=2h"]
    {
        narad.get(&format!("/v1/topics/t/offsets?{query}")).await.error(400);
    }
    narad.get("/v1/topics/nope/offsets?partition=0&time=0").await.error(404);
    narad.stop().await;
}
