//! Measures what a bucket costs a broker: the start after a crash, a takeover, a backlog, and the bytes that it writes.
//! The store is simulated, with the limits of a cloud, and listens on loopback.
//!
//! `cargo run --release -p server-benches --bin bucket_goals -- JOB [SECONDS]`
//!
//! | job | what it measures |
//! | --- | --- |
//! | `start`, `start-200` | the start on an empty directory at 50 ms a request, after SECONDS (600) of produces over one connection to 1 or 200 topics, and `kill -9` |
//! | `standby` | the time from `kill -9` until a standby is ready, at 350 ms a request, after SECONDS (60) of such produces |
//! | `old-segment` | the rate of one consumer of a segment that is only in the bucket, at 50 ms a request, for at most SECONDS (10) |
//! | `bytes` | the bytes written to the bucket for each byte of payload, with 64 connections for SECONDS (60) |
//! | `produce` | rate and latency with 1 and 64 connections, in nine rounds of SECONDS (3) |
//!
//! `NARAD` names another program to measure. `produce` compares it in turns with `NARAD_BEFORE`, if that is set.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a tool")]

use std::{
    env,
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Child, Command, ExitCode, Stdio},
    time::{Duration, Instant},
};

use reqwest::{Client, StatusCode};
use serde_json::{Value, json};
use test_support::simulated_s3::{SimulatedS3, URL};
use tokio::{task::spawn_blocking, time::sleep};

/// The latency of the store under load. A fast store gets the most commits.
const FAST: Duration = Duration::from_millis(2);
const ROUNDS: usize = 9;

/// A broker with its own directory. Killed when dropped.
struct Broker {
    child: Child,
    url: String,
    client: Client,
    _dir: tempfile::TempDir,
}

impl Drop for Broker {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

impl Broker {
    fn spawn(program: &Path, store: &SimulatedS3, node: &str) -> Self {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let (dir, mut command) = (tempfile::tempdir().unwrap(), Command::new(program));
        command
            .args(["serve", "--dev", "--port", &port.to_string(), "--bucket", URL, "--data-dir"])
            .arg(dir.path());
        let child =
            store.give_to(&mut command).env("NARAD_NODE_ID", node).stderr(Stdio::null()).spawn().unwrap();
        let client = Client::builder().no_proxy().build().unwrap();
        Self { child, url: format!("http://127.0.0.1:{port}"), client, _dir: dir }
    }

    async fn ready(mut self) -> Self {
        let ask = |broker: &Self| broker.client.get(format!("{}/readyz", broker.url)).send();
        while !ask(&self).await.is_ok_and(|answer| answer.status() == StatusCode::OK) {
            assert!(self.child.try_wait().unwrap().is_none(), "the broker has ended");
            sleep(Duration::from_millis(10)).await;
        }
        self
    }

    /// Stops cleanly, which makes a last checkpoint.
    async fn stop(mut self) {
        Command::new("kill").arg(self.child.id().to_string()).status().unwrap();
        while self.child.try_wait().unwrap().is_none() {
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Consumes and acks a batch of the first topic. Returns its size.
    async fn consume(&self) -> usize {
        let answer = self.client.get(format!("{}/v1/topics/t0/consume?max=100&wait=10s", self.url)).send();
        let batch: Value = answer.await.unwrap().json().await.unwrap();
        let handles =
            Vec::from_iter(batch["messages"].as_array().unwrap().iter().map(|one| &one["receipt_handle"]));
        self.post("topics/t0/ack", json!({"receipt_handles": handles}).to_string()).await;
        handles.len()
    }

    async fn post(&self, path: &str, body: String) {
        let answer = self.client.post(format!("{}/v1/{path}", self.url)).body(body).send().await.unwrap();
        assert!(answer.status().is_success(), "{path}: {}", answer.status());
    }

    async fn with_topics(self, topics: usize) -> Self {
        let broker = self.ready().await;
        for topic in 0..topics {
            broker.post("topics", format!(r#"{{"name":"t{topic}"}}"#)).await;
        }
        broker
    }

    /// Produces one message at a time, to the topics in turn. Returns their number.
    async fn produce(&self, topics: usize, time: Duration) -> usize {
        let (begun, mut count) = (Instant::now(), 0);
        while begun.elapsed() < time {
            self.post(&format!("topics/t{}/produce", count % topics), payload()).await;
            count += 1;
        }
        count
    }

    /// Runs `narad bench`, and returns its figures.
    async fn bench(&self, connections: u32, time: Duration) -> Value {
        let mut command = Command::new(env::current_exe().unwrap());
        command.args([
            "bench",
            "t0",
            "--json",
            "--server",
            &self.url,
            "--connections",
            &connections.to_string(),
        ]);
        command.args(["--duration", &format!("{}s", time.as_secs())]);
        serde_json::from_slice(&spawn_blocking(move || command.output().unwrap()).await.unwrap().stdout)
            .unwrap()
    }
}

fn main() -> ExitCode {
    let program = env::var_os("NARAD").map_or_else(|| env::current_exe().unwrap(), PathBuf::from);
    let seconds = |usual| Duration::from_secs(env::args().nth(2).map_or(usual, |text| text.parse().unwrap()));
    let runtime = || tokio::runtime::Runtime::new().unwrap();
    match env::args().nth(1).as_deref() {
        // The program starts itself again as the broker and its client.
        Some("serve" | "bench") => return narad_server::command::main(),
        Some("start") => runtime().block_on(start(&program, 1, seconds(600))),
        Some("start-200") => runtime().block_on(start(&program, 200, seconds(600))),
        Some("standby") => runtime().block_on(standby(&program, seconds(60))),
        Some("old-segment") => runtime().block_on(old_segment(&program, seconds(10))),
        Some("bytes") => runtime().block_on(bytes(&program, seconds(60))),
        Some("produce") => runtime().block_on(produce(&program, seconds(3))),
        _ => {
            eprintln!("give a job: start, start-200, standby, old-segment, bytes or produce");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

fn payload() -> String {
    (0..256).map(|_| char::from(rand::random_range(b'a'..=b'z'))).collect()
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

async fn start(program: &Path, topics: usize, load: Duration) {
    let store = SimulatedS3::start(FAST).await;
    let count = Broker::spawn(program, &store, "a").with_topics(topics).await.produce(topics, load).await;
    store.set_latency(Duration::from_millis(50));
    println!("{count} messages to {topics} topics, then kill -9 before each start:");
    for _ in 0..3 {
        let (begun, before) = (Instant::now(), store.bucket.requests());
        let _broker = Broker::spawn(program, &store, "a").ready().await;
        println!("  ready after {:.2?} and {} requests", begun.elapsed(), store.bucket.requests() - before);
    }
}

async fn standby(program: &Path, load: Duration) {
    let store = SimulatedS3::start(FAST).await;
    let active = Broker::spawn(program, &store, "a").with_topics(1).await;
    store.set_latency(Duration::from_millis(350));
    let standby = Broker::spawn(program, &store, "b");
    active.produce(1, load).await;
    drop(active);
    let begun = Instant::now();
    standby.ready().await;
    println!("the standby is ready {:.1?} after kill -9", begun.elapsed());
}

async fn old_segment(program: &Path, time: Duration) {
    let store = SimulatedS3::start(FAST).await;
    let broker = Broker::spawn(program, &store, "a").ready().await;
    broker.post("topics", json!({"name": "t0", "partitions": 1}).to_string()).await;
    // The first segment takes about 240,000 of these 300,000 messages.
    let batch = json!({"messages": vec![json!({"payload": payload()}); 100]}).to_string();
    for _ in 0..3000 {
        broker.post("topics/t0/produce/batch", batch.clone()).await;
    }
    broker.stop().await;
    store.set_latency(Duration::from_millis(50));
    let broker = Broker::spawn(program, &store, "a").ready().await;
    let (begun, before, mut count) = (Instant::now(), store.bucket.requests(), 0);
    while count < 200_000 && begun.elapsed() < time {
        count += broker.consume().await;
    }
    let (rate, requests) = (count as f64 / begun.elapsed().as_secs_f64(), store.bucket.requests() - before);
    println!("{count} messages: {rate:.0} a second, {requests} requests");
}

async fn bytes(program: &Path, load: Duration) {
    let store = SimulatedS3::start(FAST).await;
    let broker = Broker::spawn(program, &store, "a").with_topics(1).await;
    let before = store.bucket.written_bytes();
    let figures = broker.bench(64, load).await;
    broker.stop().await;
    let messages = figures["messages"].as_f64().unwrap();
    let ratio = (store.bucket.written_bytes() - before) as f64 / (messages * 256.0);
    println!("{messages} messages: {ratio:.2} bytes written for each byte of payload");
}

async fn produce(program: &Path, time: Duration) {
    let mut brokers = Vec::new();
    for program in
        [Some(program.to_owned()), env::var_os("NARAD_BEFORE").map(PathBuf::from)].into_iter().flatten()
    {
        brokers.push(Broker::spawn(&program, &SimulatedS3::start(FAST).await, "a").with_topics(1).await);
    }
    for connections in [1, 64] {
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            let mut round = Vec::new();
            for broker in &brokers {
                round.push(broker.bench(connections, time).await);
            }
            rounds.push(round);
        }
        for figure in ["/messages_per_second", "/latency_us/p50", "/latency_us/p99"] {
            let of = |round: &[Value], broker: usize| round.get(broker)?.pointer(figure)?.as_f64();
            let value = median(rounds.iter().map(|round| of(round, 0).unwrap()).collect());
            let ratios: Option<Vec<f64>> =
                rounds.iter().map(|round| Some(of(round, 0)? / of(round, 1)?)).collect();
            let ratio = ratios.map(|ratios| format!(", {:.2} times NARAD_BEFORE", median(ratios)));
            println!("{connections} connections, {figure}: {value:.0}{}", ratio.unwrap_or_default());
        }
    }
}
