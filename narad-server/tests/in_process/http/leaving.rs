//! Clients that disconnect, or close their sending side and wait for the answer, over real sockets.

use std::time::{Duration, Instant};

use test_support::http_support::Narad;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// Much shorter than a lease, and much longer than any request takes.
const SOON: Duration = Duration::from_secs(10);

fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n")
}

/// Sends a request, closes the sending side, and reads the answer.
async fn half_closed(narad: &Narad, request: &str) -> String {
    let mut stream = narad.send_raw(request).await;
    stream.shutdown().await.unwrap();
    let mut answer = String::new();
    tokio::time::timeout(SOON, stream.read_to_string(&mut answer)).await.expect("an answer").unwrap();
    answer
}

/// Reads the whole answer to a consume, and returns its receipt handle.
async fn read_handle(stream: &mut TcpStream) -> String {
    let mut answer = String::new();
    while !answer.ends_with('}') {
        answer.push(stream.read_u8().await.unwrap().into());
    }
    answer.split("\"receipt_handle\":\"").nth(1).unwrap().split('"').next().unwrap().to_owned()
}

async fn parked(narad: &Narad, count: u32) {
    // The metrics request counts as well.
    let line = format!("narad_http_requests_in_flight {}\n", count + 1);
    narad.until("/metrics", |metrics| metrics.text.contains(&line)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_closes_its_side_gets_its_answer() {
    let narad = Narad::start().await;
    narad.create("t").await;
    let produce = "POST /v1/topics/t/produce HTTP/1.1\r\nhost: localhost\r\ncontent-length: 5\r\n\r\nhello";
    let answer = half_closed(&narad, produce).await;
    assert!(answer.starts_with("HTTP/1.1 202"), "{answer}");
    let answer = half_closed(&narad, &get("/v1/topics/t/consume")).await;
    assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("\"hello\""), "{answer}");
    for path in ["/v1/topics/t", "/healthz", "/v1/nowhere"] {
        let answer = half_closed(&narad, &get(path)).await;
        assert!(answer.contains("\r\ncontent-length: ") && answer.ends_with('}'), "{path}: {answer}");
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parked_poll_whose_client_closes_its_side_is_answered_with_what_is_there() {
    let narad = Narad::start().await;
    narad.create("t").await;
    let mut stream = narad.send_raw(&get("/v1/topics/t/consume?wait=10s")).await;
    parked(&narad, 1).await;
    let start = Instant::now();
    stream.shutdown().await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 204"), "{answer}");
    assert!(start.elapsed() < Duration::from_secs(8), "it was answered when its wait was over");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_leaves_while_it_waits_takes_no_message() {
    let narad = Narad::start().await;
    narad.create("t").await;
    let stream = narad.send_raw(&get("/v1/topics/t/consume?wait=10s")).await;
    parked(&narad, 1).await;
    drop(stream);
    parked(&narad, 0).await;
    narad.post("/v1/topics/t/produce", "x").await.is(202);
    narad.get("/v1/topics/t/consume?wait=10s").await.is(200);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_after_a_whole_answer_keeps_the_lease() {
    let narad = Narad::start().await;
    narad.create("t").await;
    for (connection, closes_first) in [("keep-alive", false), ("close", false), ("keep-alive", true)] {
        narad.post("/v1/topics/t/produce", "x").await.is(202);
        let request = format!(
            "GET /v1/topics/t/consume?wait=10s HTTP/1.1\r\nhost: localhost\r\nconnection: {connection}\r\n\r\n"
        );
        let mut stream = narad.send_raw(&request).await;
        if closes_first {
            stream.shutdown().await.unwrap();
        }
        let handle = read_handle(&mut stream).await;

        stream.set_zero_linger().unwrap();
        drop(stream);

        narad.get("/v1/topics/t/consume?wait=300ms").await.is(204);
        narad.post(&format!("/v1/topics/t/ack?receipt_handle={handle}"), "").await.is(204);
    }
    narad.stop().await;
}

#[tokio::test]
async fn a_client_that_has_gone_before_its_answer_gives_the_message_back() {
    let narad = Narad::start().await;
    narad.create("t").await;
    for connection in ["keep-alive", "close"] {
        narad.post("/v1/topics/t/produce", "x").await.is(202);
        let given_out = "narad_messages_consumed_total";
        let consumed =
            |text: &str| text.lines().filter(|line| line.starts_with(given_out)).collect::<String>();
        let metrics = narad.get("/metrics").await.is(200);
        let request = format!(
            "GET /v1/topics/t/consume?wait=10s HTTP/1.1\r\nhost: localhost\r\nconnection: {connection}\r\n\r\n"
        );

        // The broker runs on this thread, so it sees the request only after the client has gone.
        let mut stream = std::net::TcpStream::connect(narad.server.addr()).unwrap();
        std::io::Write::write_all(&mut stream, request.as_bytes()).unwrap();
        drop(stream);
        narad.until("/metrics", |later| consumed(&later.text) != consumed(&metrics.text)).await;

        let again = narad.get("/v1/topics/t/consume?wait=10s").await.is(200).json();
        assert_eq!(again["deliveries"], 1, "{connection}");
    }
    narad.stop().await;
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_download_that_breaks_off_is_no_delivery() {
    const SIZE: usize = 600_000;
    let narad = Narad::start().await;
    narad.create("t").await;
    // With `connection: close`, hyper writes the answer.
    for (connection, read) in [("keep-alive", 0), ("close", 0), ("close", SIZE / 6)] {
        narad.post("/v1/topics/t/produce", "x".repeat(SIZE)).await.is(202);
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(16 << 10).unwrap();
        let mut stream = socket.connect(narad.server.addr()).await.unwrap();
        let request = format!(
            "GET /v1/topics/t/consume?wait=10s HTTP/1.1\r\nhost: localhost\r\nconnection: {connection}\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.read_u8().await.unwrap();

        tokio::time::sleep(Duration::from_millis(1200)).await;
        stream.read_exact(&mut vec![0; read]).await.unwrap();
        drop(stream);

        let again = narad.get("/v1/topics/t/consume?wait=10s").await.is(200).json();
        assert_eq!(again["deliveries"], 1, "{connection}, {read}");
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_its_answer_and_leaves_keeps_its_message() {
    let narad = Narad::start().await;
    narad.create("t").await;
    narad.post("/v1/topics/t/produce", "x").await.is(202);
    let mut stream = narad.send_raw(&get("/v1/topics/t/consume?wait=10s")).await;
    let handle = read_handle(&mut stream).await;
    drop(stream);
    narad.get("/v1/topics/t/consume?wait=300ms").await.is(204);
    narad.post(&format!("/v1/topics/t/ack?receipt_handle={handle}"), "").await.is(204);
    narad.stop().await;
}
