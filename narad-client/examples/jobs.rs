//! Produces, works on and replays jobs. The suite of behaviours runs it while it kills workers and the broker.
//!
//! ```text
//! jobs produce URL TOPIC COUNT LONG_EVERY LONG_MS    sends {"id":N,"ms":M}; pauses for PACE_MS after each 100
//! jobs work URL TOPIC CONCURRENCY FILE               sleeps for each job, then appends "ID DELIVERIES" to FILE
//! jobs replay URL TOPIC                              prints each stored payload
//! ```
//!
//! `NARAD_TOKEN` is a token to log in with, and `NARAD_CA` a file with the certificates to trust.

use std::{
    env,
    error::Error,
    fs::File,
    io::{self, BufWriter, Write},
    sync::Arc,
    time::Duration,
};

use narad_client::{Client, Failure, Message, NewMessage};
use serde::Deserialize;
use serde_json::json;
use tokio::time::sleep;

type Outcome = Result<(), Box<dyn Error>>;

#[derive(Deserialize)]
struct Job {
    id: u64,
    /// How long the work takes.
    #[serde(default)]
    ms: u64,
    /// The number of deliveries that fail.
    #[serde(default)]
    fail: u32,
    #[serde(default)]
    reject: bool,
}

#[tokio::main]
async fn main() -> Outcome {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match *arguments.iter().map(String::as_str).collect::<Vec<_>>() {
        ["produce", url, topic, count, long_every, long_ms] => {
            produce(&client(url)?, topic, count.parse()?, long_every.parse()?, long_ms.parse()?).await
        }
        ["work", url, topic, concurrency, file] => {
            work(&client(url)?, topic, concurrency.parse()?, file).await
        }
        ["replay", url, topic] => replay(&client(url)?, topic).await,
        _ => Err("the first lines of jobs.rs list the arguments".into()),
    }
}

fn client(url: &str) -> Result<Client, narad_client::Error> {
    let mut builder = Client::builder(url);
    if let Ok(token) = env::var("NARAD_TOKEN") {
        builder = builder.token(&token);
    }
    if let Some(path) = env::var_os("NARAD_CA") {
        builder = builder.ca_file(path);
    }
    builder.build()
}

async fn produce(client: &Client, topic: &str, count: u64, long_every: u64, long_ms: u64) -> Outcome {
    let pace = Duration::from_millis(env::var("PACE_MS").map_or(Ok(0), |ms| ms.parse())?);
    let producer = client.producer(topic);
    for id in 0..count {
        let ms = if id.is_multiple_of(long_every) { long_ms } else { 0 };
        let key = format!("k{}", id % 100);
        producer.send(NewMessage::json(&json!({ "id": id, "ms": ms }))?.key(&key)).await?;
        if id % 100 == 99 {
            sleep(pace).await;
        }
    }
    Ok(producer.close().await?)
}

async fn work(client: &Client, topic: &str, concurrency: usize, file: &str) -> Outcome {
    let done = Arc::new(File::options().append(true).create(true).open(file)?);
    let worker = client.worker(topic, move |message| handle(message, Arc::clone(&done)));
    Ok(worker.concurrency(concurrency).run().await?)
}

async fn handle(message: Message, done: Arc<File>) -> Result<(), Failure> {
    let job: Job = message.json().map_err(Failure::reject)?;
    if job.reject {
        return Err(Failure::reject("the job asks for it"));
    }
    if message.deliveries <= job.fail {
        return Err("the job asks to fail".into());
    }
    if job.ms > 0 {
        sleep(Duration::from_millis(job.ms)).await;
    }
    Ok((&*done).write_all(format!("{} {}\n", job.id, message.deliveries).as_bytes())?)
}

async fn replay(client: &Client, topic: &str) -> Outcome {
    let mut out = BufWriter::new(io::stdout());
    let mut replay = client.replay(topic);
    while let Some(message) = replay.next().await? {
        out.write_all(&message.payload)?;
        out.write_all(b"\n")?;
    }
    Ok(out.flush()?)
}
