//! Tests the program: starts it as a broker, produces and consumes a message, and stops it.

use std::{
    env,
    error::Error,
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, ExitCode, Stdio},
};

use reqwest::{
    Client, StatusCode,
    header::{AUTHORIZATION, HeaderMap},
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

const TOKEN: &str = "only-for-this-test";

/// Stops the broker, even after an error.
struct Broker(Child);

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.0.kill();
    }
}

/// Tests a broker with its data in `dir`.
pub(crate) fn run(dir: &Path) -> ExitCode {
    match try_out(dir) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn try_out(dir: &Path) -> Result<(), Box<dyn Error>> {
    let mut serve = Command::new(env::current_exe()?);
    serve.args(["serve", "--addr", "127.0.0.1:0", "--data-dir"]).arg(dir).stderr(Stdio::piped());
    serve.env("NARAD_STORAGE_CODEC", "rot13").env("NARAD_STORAGE_WAKE", "tally").env("POSTMAN_TOKEN", TOKEN);
    let mut broker = Broker(serve.spawn()?);
    let mut said = BufReader::new(broker.0.stderr.take().ok_or("no standard error")?).lines();
    let url = loop {
        let line = said.next().ok_or("the broker has ended")??;
        if let Some(url) = line.strip_prefix("listening on ") {
            break url.to_owned();
        }
    };
    // Keep reading the broker's output, or it would block.
    std::thread::spawn(move || said.for_each(drop));

    tokio::runtime::Runtime::new()?.block_on(one_message(&url))?;
    kill_process(Pid::from_child(&broker.0), Signal::TERM)?;
    let ended = broker.0.wait()?;
    if ended.success() { Ok(()) } else { Err(format!("the broker ended with {ended}").into()) }
}

async fn one_message(url: &str) -> Result<(), Box<dyn Error>> {
    let login = HeaderMap::from_iter([(AUTHORIZATION, format!("Bearer {TOKEN}").parse()?)]);
    let client = Client::builder().default_headers(login).build()?;
    let topic = json!({ "name": "letters", "retention": { "name": "newest", "segments": 10 } });
    let made = client.post(format!("{url}/v1/topics")).json(&topic).send().await?;
    println!("created: {}", made.error_for_status()?.text().await?);
    let letters = format!("{url}/v1/topics/letters");
    client.post(format!("{letters}/produce")).body("hello").send().await?.error_for_status()?;
    let refused = client.post(format!("{letters}/produce")).body(vec![0xff]).send().await?;
    if refused.status() != StatusCode::BAD_REQUEST {
        return Err("the check has let bytes pass that are no text".into());
    }
    println!("refused: {}", refused.text().await?);

    let got = client.get(format!("{letters}/consume?wait=10s")).send().await?.error_for_status()?;
    let message: Value = got.json().await?;
    println!("consumed: {message}");
    let handle = message.get("receipt_handle").and_then(Value::as_str).ok_or("no receipt")?;
    let ack = client.post(format!("{letters}/ack")).query(&[("receipt_handle", handle)]).send().await?;
    let tally = client.get(format!("{url}/tally")).send().await?.error_for_status()?.text().await?;
    println!("high watermark: {tally}");
    let text = |path| message.pointer(path).and_then(Value::as_str);
    match (text("/payload"), text("/headers/sender"), ack.status()) {
        (Some("hello"), Some("external:postman"), StatusCode::NO_CONTENT) => Ok(()),
        _ => Err("another message than was sent".into()),
    }
}
