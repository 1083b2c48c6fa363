//! Shows that accepted messages survive the loss of the machine if the broker keeps its data in a bucket.
//!
//! `cargo run -p survive`
//!
//! The program kills a broker under load and deletes its data directory. Then it starts another broker on the same bucket, and
//! looks for every message that the first one accepted. The bucket is in the memory of this program.
//!
//! `cargo run -p survive -- DIRECTORY s3://BUCKET/PREFIX` uses a real object store, with the usual `AWS_` variables. DIRECTORY
//! is an absolute path. Nothing else may use the prefix, and its objects stay there.

mod store;

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    error::Error,
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
    process::{self, Child, Command, ExitCode},
    time::{Duration, Instant},
};

use reqwest::{Client, StatusCode};
use tokio::time::sleep;

/// The environment of the brokers and their clients. They inherit no other variables.
type Variables = BTreeMap<String, String>;

const PRODUCERS: u64 = 16;

fn main() -> ExitCode {
    let dir = match env::args_os().nth(1).map(PathBuf::from) {
        // The program starts itself again as the command `narad`.
        Some(argument) if argument.is_relative() => return narad_server::command::main(),
        Some(dir) => dir,
        None => env::temp_dir().join(format!("survive-{}", process::id())),
    };
    match survive(&dir) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

#[tokio::main]
async fn survive(dir: &Path) -> Result<(), Box<dyn Error>> {
    let (bucket, mut variables) = match env::args().nth(2) {
        Some(url) => (url, env::vars().filter(|(name, _)| name.starts_with("AWS_")).collect()),
        None => ("s3://survive".to_owned(), store::start().await?),
    };
    let addr = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
    let url = format!("http://{addr}");
    let client = Client::builder().no_proxy().build()?;
    let settings = [
        ("NARAD_BUCKET_URL", bucket),
        ("NARAD_HTTP_ADDR", addr),
        ("NARAD_ADDR", url.clone()),
        ("NARAD_LOG_LEVEL", "error".to_owned()),
    ];
    variables.extend(settings.map(|(name, value)| (name.to_owned(), value)));

    let broker = Broker::start(&dir.join("first"), &variables, &client).await?;
    narad("topic add orders", &variables)?.status()?;
    let producers: Vec<_> =
        (0..PRODUCERS).map(|first| tokio::spawn(produce(client.clone(), url.clone(), first))).collect();
    sleep(Duration::from_secs(1)).await;
    drop(broker);
    let mut accepted = BTreeSet::new();
    for producer in producers {
        accepted.extend(producer.await?);
    }
    println!("killed it under load, after {} accepted messages", accepted.len());
    fs::remove_dir_all(dir.join("first"))?;
    println!("deleted its data directory");

    let broker = Broker::start(&dir.join("second"), &variables, &client).await?;
    let output = narad("sub orders --raw --wait 3s", &variables)?.output()?;
    let consumed: Vec<u64> =
        String::from_utf8(output.stdout)?.lines().map(str::parse).collect::<Result<_, _>>()?;
    drop(broker);
    fs::remove_dir_all(dir)?;
    let missing = accepted.difference(&consumed.iter().copied().collect()).count();
    println!("consumed {} messages: of the accepted ones, {missing} are missing", consumed.len());
    if accepted.is_empty() || missing > 0 { Err("the bucket did not help".into()) } else { Ok(()) }
}

/// Builds a `narad` command.
fn narad(arguments: &str, variables: &Variables) -> std::io::Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    command.args(arguments.split(' ')).env_clear().envs(variables);
    Ok(command)
}

/// A running broker. Dropping it kills it with SIGKILL.
struct Broker(Child);

impl Drop for Broker {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

impl Broker {
    /// Starts a broker with an empty data directory, and waits until it is ready.
    async fn start(data_dir: &Path, variables: &Variables, client: &Client) -> Result<Self, Box<dyn Error>> {
        let begun = Instant::now();
        let mut broker = Self(narad("serve --dev --data-dir", variables)?.arg(data_dir).spawn()?);
        let ready = format!("{}/readyz", variables["NARAD_ADDR"]);
        while client.get(&ready).send().await.map_or(true, |answer| answer.status() != StatusCode::OK) {
            if let Some(status) = broker.0.try_wait()? {
                return Err(format!("the broker ended: {status}").into());
            }
            sleep(Duration::from_millis(10)).await;
        }
        println!("started a broker with an empty data directory: ready after {:.1?}", begun.elapsed());
        Ok(broker)
    }
}

/// Produces distinct numbers until the broker is gone. Returns the accepted ones.
async fn produce(client: Client, url: String, first: u64) -> Vec<u64> {
    let mut accepted = Vec::new();
    for number in (first..).step_by(PRODUCERS as usize) {
        let request = client.post(format!("{url}/v1/topics/orders/produce")).body(number.to_string());
        match request.send().await {
            Ok(answer) if answer.status() == StatusCode::ACCEPTED => accepted.push(number),
            _ => break,
        }
    }
    accepted
}
