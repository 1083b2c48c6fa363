//! Adds a text protocol to a broker, beside HTTP: `PUB topic text` stores a message, and `GET topic` takes the next one.
//!
//! The program starts a broker that speaks it, tries it out over a socket, and ends.
//!
//! `cargo run -p line-protocol -- DATA_DIR`, where DATA_DIR is new or empty.

mod lines;

use std::{error::Error, path::PathBuf};

use lines::Lines;
use narad_server::{
    broker::{NewTopic, front_end::Address},
    config,
    security::Caller,
    serve::Builder,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufStream},
    net::TcpStream,
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let data_dir = std::env::args().nth(1).map(PathBuf::from).ok_or("give a directory for the data")?;
    let overrides = config::Overrides {
        dev: true,
        addr: Some("127.0.0.1:0".to_owned()),
        data_dir: Some(data_dir),
        ..config::Overrides::default()
    };
    // Ignore environment variables. The second value would list the variables that match no setting.
    let (config, _) = config::load(&overrides, [])?;
    let lines = Lines { addr: Address::loopback(0) };
    let server = Builder::new()?.front_end(lines).start(config).await?;
    let letters = NewTopic { name: "letters".to_owned(), ..NewTopic::default() };
    server.broker().session(Caller::anybody()).create_topic(letters).await?;

    let (_, addr) = server.front_ends().find(|(name, _)| *name == "lines").ok_or("it does not listen")?;
    let mut client = BufStream::new(TcpStream::connect(addr).await?);
    for (request, expected) in [
        ("PUB letters hello, broker", "OK"),
        ("GET letters", "MSG hello, broker"),
        ("GET parcels", "ERR there is no topic parcels"),
    ] {
        client.write_all(format!("{request}\n").as_bytes()).await?;
        client.flush().await?;
        let mut answer = String::new();
        client.read_line(&mut answer).await?;
        print!("{request}\n  {answer}");
        if answer.trim_end() != expected {
            return Err(format!("expected {expected}").into());
        }
    }
    server.shutdown().await?;
    Ok(())
}
