//! Measures a broker that keeps its data in a bucket, beside the object store alone.
//!
//! `cargo run --release -p server-benches --bin bucket -- URL [REQUESTS]`, with the usual `AWS_` variables
//!
//! One client sends 256 bytes at a time: to the store, to a file that is kept in the bucket, and to a broker. It sends REQUESTS
//! (100) to each in turn, so that all meet the same noise. The latencies and ratios are medians of several such rounds. Then 64
//! connections produce for ten seconds. The objects are in a new folder below the URL, which is deleted at the end.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a tool")]

use std::{
    env,
    error::Error,
    net::TcpListener,
    process::{self, Child, Command, ExitCode, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, TryStreamExt};
use narad_bucket::{BucketDisk, Local, Options};
use narad_core::{
    disk::{Disk, File, OpenMode, OsDisk},
    internal::FileExt,
};
use object_store::{PutMode, PutOptions};
use reqwest::{Client, StatusCode};
use serde_json::Value;
use tokio::{task::spawn_blocking, time::sleep};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const ROUNDS: usize = 9;
const CONTENT: [u8; 256] = [b'7'; 256];

/// The p50 and p99 of some requests, in milliseconds.
type Latency = [f64; 2];

/// A broker with its data in a bucket. Killed when dropped.
struct Broker(Child);

impl Drop for Broker {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

fn main() -> ExitCode {
    // The program starts itself again as the broker and its clients.
    if env::args().nth(1).is_some_and(|argument| ["serve", "topic", "bench"].contains(&&*argument)) {
        return narad_server::command::main();
    }
    match measure() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

#[tokio::main]
async fn measure() -> Result<()> {
    let url = env::args().nth(1).ok_or("give the URL of a bucket")?;
    let requests = env::args().nth(2).map_or(Ok(100), |text| text.parse())?;
    let url = format!("{}/bench-{}", url.trim_end_matches('/'), process::id());
    let (store, folder) = narad_bucket::open(&url)?;
    let scratch = tempfile::tempdir()?;
    let local = Local { disk: Arc::new(OsDisk), dir: scratch.path().join("disk") };
    let own = folder.clone().join("disk");
    let disk = BucketDisk::open(local.clone(), Arc::clone(&store), &own, Options::default()).await?;
    let disk = Arc::new(disk);
    let (opening, path) = (Arc::clone(&disk), local.dir.join("0.log"));
    let file: Arc<dyn File> = spawn_blocking(move || opening.open(&path, OpenMode::CreateNew)).await??.into();

    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let server = format!("http://127.0.0.1:{port}");
    let mut serve = narad(&format!("serve --dev --port {port} --bucket {url}/broker --data-dir"))?;
    let mut broker =
        Broker(serve.arg(scratch.path().join("broker")).env("NARAD_LOG_LEVEL", "error").spawn()?);
    let client = Client::builder().no_proxy().build()?;
    let is_ready = async || {
        let answer = client.get(format!("{server}/readyz")).send().await;
        answer.is_ok_and(|answer| answer.status() == StatusCode::OK)
    };
    while !is_ready().await {
        if let Some(status) = broker.0.try_wait()? {
            return Err(format!("the broker ended: {status}").into());
        }
        sleep(Duration::from_millis(20)).await;
    }
    narad(&format!("topic add orders --server {server}"))?.status()?;

    let mut rounds = Vec::new();
    for round in 0..ROUNDS {
        let put = latency(requests, async |number| {
            let name = folder.clone().join("put").join(format!("{round}-{number}"));
            let create = PutOptions::from(PutMode::Create);
            store.put_opts(&name, CONTENT.to_vec().into(), create).await.unwrap();
        });
        let sync = latency(requests, async |number| {
            let (file, at) = (Arc::clone(&file), CONTENT.len() * (round * requests + number));
            let write = move || {
                file.write_all_at(&CONTENT, at as u64).unwrap();
                file.sync_data().unwrap();
            };
            spawn_blocking(write).await.unwrap();
        });
        let produce = latency(requests, async |_| {
            let url = format!("{server}/v1/topics/orders/produce");
            let answer = client.post(url).body(&CONTENT[..]).send().await.unwrap();
            assert_eq!(answer.status(), StatusCode::ACCEPTED);
        });
        rounds.push([put.await, sync.await, produce.await]);
    }
    println!("times, and how many times that of the store:");
    show("conditional PUT to the store", &rounds, 0);
    show("synced write to a file", &rounds, 1);
    show("message to the broker", &rounds, 2);
    println!("  goals for the broker: p50 1.5 times, p99 4 times");

    let bench = format!("bench orders --connections 64 --size 256 --json --server {server}");
    let figures: Value = serde_json::from_slice(&narad(&bench)?.stderr(Stdio::inherit()).output()?.stdout)?;
    println!(
        "64 connections: {:.0} messages/s; goal: 5000",
        figures["messages_per_second"].as_f64().unwrap()
    );

    // Otherwise they would write again what is deleted now.
    drop((broker, file, disk));
    let names = store.list(Some(&folder)).map_ok(|object| object.location).boxed();
    store.delete_stream(names).try_for_each(async |_| Ok(())).await?;
    Ok(())
}

/// Creates a command of `narad`.
fn narad(arguments: &str) -> Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    command.args(arguments.split(' '));
    Ok(command)
}

/// Sends requests one after the other.
async fn latency(requests: usize, send: impl AsyncFn(usize)) -> Latency {
    let mut times = Vec::new();
    for number in 0..requests {
        let begun = Instant::now();
        send(number).await;
        times.push(begun.elapsed().as_secs_f64() * 1000.0);
    }
    times.sort_by(f64::total_cmp);
    [50, 99].map(|percent| times[(times.len() - 1) * percent / 100])
}

fn show<const N: usize>(what: &str, rounds: &[[Latency; N]], column: usize) {
    let median = |of: &dyn Fn(&[Latency; N]) -> f64| {
        let mut values: Vec<f64> = rounds.iter().map(of).collect();
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    };
    let [p50, p99] = [0, 1].map(|percentile| {
        let time = median(&|round| round[column][percentile]);
        let ratio = median(&|round| round[column][percentile] / round[0][percentile]);
        format!("{time:.2} ms ({ratio:.2})")
    });
    println!("  {what}: p50 {p50}, p99 {p99}");
}
