//! A light load of single messages on kept connections, for `tools/http-bench.py`: `produce_load URL CA_FILE CONNECTIONS`.
//!
//! For each line of standard input, it produces to the topic `orders` for a moment, and prints the number of accepted
//! messages. It needs little processor time, because it may share the processors with the broker.

use std::{
    error::Error,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use narad_tls::Trust;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
};
use tokio_rustls::TlsConnector;

const ROUND: Duration = Duration::from_millis(250);
const PAYLOAD_BYTES: usize = 256;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [url, ca_file, count] = &*arguments else { return Err("give URL CA_FILE CONNECTIONS".into()) };
    let (scheme, address) = url.split_once("://").ok_or("the URL has no scheme")?;
    let tls = TlsConnector::from(Arc::new(narad_tls::client(Trust::File(ca_file.as_ref()), None)?));
    let mut connections: Vec<Box<dyn Stream>> = Vec::new();
    for _ in 0..count.parse()? {
        let tcp = TcpStream::connect(address).await?;
        tcp.set_nodelay(true)?;
        connections.push(match scheme {
            "https" => Box::new(tls.connect(tcp.peer_addr()?.ip().into(), tcp).await?),
            _ => Box::new(tcp),
        });
    }
    for line in io::stdin().lines() {
        line?;
        let (until, mut accepted) = (Instant::now() + ROUND, 0);
        let tasks: JoinSet<_> = connections.drain(..).map(|stream| produce(stream, until)).collect();
        for done in tasks.join_all().await {
            let (stream, count) = done?;
            connections.push(stream);
            accepted += count;
        }
        println!("{accepted}");
    }
    Ok(())
}

/// Returns true if `answer` has its whole body: a JSON object, or none.
fn is_whole(answer: &[u8]) -> bool {
    answer.trim_ascii_end().ends_with(b"}")
        || answer.ends_with(b"\r\n\r\n") && String::from_utf8_lossy(answer).contains("content-length: 0\r\n")
}

/// Produces one message after the other. Returns the connection, and how many messages were accepted.
async fn produce(mut stream: Box<dyn Stream>, until: Instant) -> io::Result<(Box<dyn Stream>, u64)> {
    let request = format!(
        "POST /v1/topics/orders/produce HTTP/1.1\r\nhost: localhost\r\ncontent-length: {PAYLOAD_BYTES}\r\n\r\n{}",
        "x".repeat(PAYLOAD_BYTES)
    );
    let (mut answer, mut accepted) = (Vec::with_capacity(1024), 0);
    while Instant::now() < until {
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        answer.clear();
        while !is_whole(&answer) && stream.read_buf(&mut answer).await? > 0 {}
        if !answer.starts_with(b"HTTP/1.1 202") {
            return Err(io::Error::other(String::from_utf8_lossy(&answer)));
        }
        accepted += 1;
    }
    Ok((stream, accepted))
}
