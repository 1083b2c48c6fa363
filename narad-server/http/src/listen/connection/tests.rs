//! How a connection begins and ends, and which requests run.

use std::io;

use axum::{BoxError, body::Body, http::StatusCode, response::Response};
use bytes::Bytes;
use futures_util::FutureExt;
use http_body_util::BodyExt;
use narad_broker::front_end::Stopper;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex},
    time::{Instant, sleep},
};

use super::*;

const MOMENT: Duration = Duration::from_millis(10);
const POST: &str = "POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello";

/// Answers as the path says, and notes what happens.
#[derive(Default)]
struct Mirror(Arc<Mutex<Vec<String>>>);

impl Protocol for Mirror {
    async fn answer<B>(&self, request: Request<B>, _: Peer, link: Link) -> Response
    where
        B: hyper::body::Body<Data = Bytes, Error: Into<BoxError> + Send> + Unpin + Send + 'static,
    {
        let (parts, body) = request.into_parts();
        if parts.uri == "/refuse" {
            return (StatusCode::FORBIDDEN, [("connection", "close")]).into_response();
        }
        let body = body.collect().await.ok().map(|body| body.to_bytes());
        self.0.lock().push(format!("{parts:?} {body:?}"));
        if parts.uri.query() == Some("lease") {
            let notes = Arc::clone(&self.0);
            link.hand_over(move || notes.lock().push("given back".to_owned()));
        }
        let stream = || Body::from_stream(futures_util::stream::iter(["a", "b"].map(io::Result::Ok)));
        match parts.uri.path() {
            "/stream" => stream().into_response(),
            "/large" => "x".repeat(100_000).into_response(),
            "/slow" => sleep(3 * MOMENT).map(IntoResponse::into_response).await,
            _ => body.unwrap_or_default().into_response(),
        }
    }
}

/// Returns the client's end of a connection, what serves the other end, and the notes of that.
fn connect(stopper: &Stopper) -> (DuplexStream, impl Future<Output = ()> + use<>, Arc<Mirror>) {
    let (client, server) = duplex(32 << 10);
    let mirror = Arc::<Mirror>::default();
    let peer = SocketAddr::from(([127, 0, 0, 1], 1));
    (client, serve(server, peer, Arc::clone(&mirror), Arc::default(), stopper.stop()), mirror)
}

fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n")
}

/// What happens after the client has sent everything.
#[derive(Debug, Clone, Copy)]
enum Then {
    HalfClose,
    Silence,
    Stop,
}

/// Returns the statuses that the client reads, how many requests ran, and after how many seconds the connection ended.
async fn talk(pieces: &[&str], then: Then) -> (Vec<u16>, usize, u64) {
    let stopper = Stopper::default();
    let began = Instant::now();
    let (mut client, connection, mirror) = connect(&stopper);
    let server = tokio::spawn(connection);
    for piece in pieces {
        _ = client.write_all(piece.as_bytes()).await;
        sleep(MOMENT).await;
    }
    match then {
        Then::HalfClose => client.shutdown().await.unwrap(),
        Then::Silence => {}
        Then::Stop => stopper.begin(Instant::now()),
    }
    let mut answers = String::new();
    client.read_to_string(&mut answers).await.unwrap();
    server.await.unwrap();
    let statuses = answers.split("HTTP/1.").skip(1).map(|answer| answer[2..5].parse().unwrap()).collect();
    (statuses, mirror.0.lock().len(), began.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn a_request_runs_only_with_one_host_and_no_transfer_coding_but_chunked() {
    for (head, status) in [
        ("HTTP/1.0", "200"),
        ("HTTP/1.1", "400"),
        ("HTTP/1.1\r\nhost: x\r\nHost: x", "400"),
        ("HTTP/1.0\r\nhost: x\r\nhost: y", "400"),
        ("HTTP/1.1\r\nhost: x\r\ntransfer-encoding: Chunked", "200"),
        ("HTTP/1.1\r\nhost: x\r\ntransfer-encoding: gzip", "400"),
        ("HTTP/1.1\r\nhost: x\r\ntransfer-encoding: gzip, chunked", "501"),
        ("HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked,chunked", "501"),
        ("HTTP/1.1\r\nhost: x\r\ntransfer-encoding: gzip\r\ntransfer-encoding: chunked", "501"),
    ] {
        let request = format!("POST / {head}\r\n\r\n0\r\n\r\n");

        let (statuses, ran, _) = talk(&[&request], Then::HalfClose).await;

        assert_eq!((statuses[0].to_string().as_str(), ran), (status, usize::from(status == "200")), "{head}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_may_be_split_anywhere() {
    let requests = [POST, &get("/slow"), POST].concat();
    for (first, rest) in (0..requests.len()).map(|at| requests.split_at(at)) {
        assert_eq!(talk(&[first, rest], Then::HalfClose).await, (vec![200; 3], 3, 0), "{first}");
    }
}

#[tokio::test(start_paused = true)]
async fn silence_ends_a_connection_after_the_timeout_of_its_phase() {
    let http = Http::default();

    assert_eq!(talk(&[POST], Then::Silence).await, (vec![200], 1, http.idle_timeout.0.as_secs()));
    assert_eq!(
        talk(&[POST, "GET /"], Then::Silence).await,
        (vec![200], 1, http.read_header_timeout.0.as_secs())
    );
}

#[tokio::test(start_paused = true)]
async fn a_stop_ends_a_connection_once_its_running_request_is_answered() {
    for (sent, answers) in [("", 0), (POST, 1), (&get("/slow"), 1), (&get("/stream"), 1)] {
        assert_eq!(talk(&[sent], Then::Stop).await, (vec![200; answers], answers, 0), "{sent}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_connection_may_be_silent_for_the_idle_timeout_unless_it_comes_during_a_stop() {
    assert_eq!(talk(&[], Then::Silence).await.2, Http::default().idle_timeout.0.as_secs());

    let (stopper, began) = (Stopper::default(), Instant::now());
    stopper.begin(began);
    let (_client, late, _) = connect(&stopper);

    late.await;
    assert_eq!(began.elapsed().as_secs(), LATE_SILENCE.as_secs());
}

#[tokio::test(start_paused = true)]
async fn a_lease_goes_back_if_its_response_cannot_be_written() {
    for path in ["/?lease", "/large?lease", "/stream?lease"] {
        let (mut client, connection, mirror) = connect(&Stopper::default());
        client.write_all(get(path).as_bytes()).await.unwrap();
        drop(client);

        connection.await;

        assert_eq!(mirror.0.lock().last().unwrap(), "given back", "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_may_finish_a_refused_body_but_not_for_ever() {
    let (mut client, connection, _) = connect(&Stopper::default());
    let (server, began, mut answer) = (tokio::spawn(connection), Instant::now(), String::new());
    client.write_all(b"POST /refuse HTTP/1.1\r\nhost: x\r\ncontent-length: 9000000\r\n\r\n").await.unwrap();

    client.write_all(&vec![0; 5_000_000]).await.unwrap();
    client.read_to_string(&mut answer).await.unwrap();

    assert!(answer.starts_with("HTTP/1.1 403"), "{answer}");
    assert_eq!(began.elapsed(), Duration::ZERO, "the refusal does not wait for the body");
    while client.write_all(b"more").await.is_ok() {
        sleep(MOMENT).await;
    }
    assert_eq!(began.elapsed().as_secs(), 2);
    server.await.unwrap();
}
