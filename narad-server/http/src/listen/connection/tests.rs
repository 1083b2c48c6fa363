//! A client must not be able to tell whether hyper serves it.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use axum::{BoxError, body::Body, http::StatusCode, response::IntoResponse};
use bytes::Bytes;
use futures_util::FutureExt;
use http_body_util::BodyExt;
use hyper::{
    body::{Frame, SizeHint},
    ext::ReasonPhrase,
};
use narad_broker::front_end::Stopper;
use tokio::{
    io::{AsyncReadExt, DuplexStream, duplex},
    time::{Instant, sleep},
};

use super::*;

const MOMENT: Duration = Duration::from_millis(10);
const POST: &str = "POST /echo?a=1 HTTP/1.1\r\nHost: x\r\nX-A: 1\r\nx-a:\r\nContent-Length: 05\r\n\r\nhello";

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
            "/204" => StatusCode::NO_CONTENT.into_response(),
            "/204-body" => (StatusCode::NO_CONTENT, "body").into_response(),
            "/304" => (StatusCode::NOT_MODIFIED, "body").into_response(),
            "/599" => StatusCode::from_u16(599).unwrap().into_response(),
            "/102" => StatusCode::PROCESSING.into_response(),
            "/reason" => axum::Extension(ReasonPhrase::from_static(b"Fine")).into_response(),
            "/close" => [("connection", "close")].into_response(),
            "/date" => [("date", "today")].into_response(),
            "/length" => ([("content-length", "4")], "body").into_response(),
            "/chunked" => ([("transfer-encoding", "chunked")], "body").into_response(),
            "/stream" => stream().into_response(),
            "/pieces" => Response::new(Body::new(Pieces(2))),
            "/large" => "x".repeat(100_000).into_response(),
            "/slow" => sleep(3 * MOMENT).map(IntoResponse::into_response).await,
            "/wait" => link.left().map(IntoResponse::into_response).await,
            _ => body.unwrap_or_default().into_response(),
        }
    }
}

/// A body of a known length that comes byte by byte.
struct Pieces(u64);

impl hyper::body::Body for Pieces {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let left = self.0.checked_sub(1).inspect(|&left| self.0 = left);
        Poll::Ready(left.map(|left| Ok(Frame::data(left.to_string().into()))))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0)
    }
}

fn connect(stopper: &Stopper) -> (DuplexStream, Connection<DuplexStream, Mirror>) {
    let ((client, server), peer) = (duplex(32 << 10), SocketAddr::from(([127, 0, 0, 1], 1)));
    (client, Connection::new(server, peer, Arc::default(), Arc::default(), stopper.stop()))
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

/// Returns the lines that the client reads, the requests that ran, and after how many seconds the connection ended.
async fn talk(pieces: &[&[u8]], then: Then, only_hyper: bool) -> (Vec<String>, Vec<String>, u64) {
    let (stopper, began, mut answers) = (Stopper::default(), Instant::now(), Vec::new());
    let (mut client, connection) = connect(&stopper);
    let mirror = Arc::clone(&connection.protocol);
    let server = tokio::spawn(async move {
        if only_hyper {
            drop(connection.serve_with_hyper(Rest::FirstRequest).await)
        } else {
            drop(connection.serve().await)
        }
    });
    for piece in pieces {
        _ = client.write_all(piece).await;
        sleep(MOMENT).await;
    }
    match then {
        Then::HalfClose => client.shutdown().await.unwrap(),
        Then::Silence => {}
        Then::Stop => stopper.begin(Instant::now()),
    }
    client.read_to_end(&mut answers).await.unwrap();
    server.await.unwrap();
    let timeless = |line: &str| match line.strip_prefix("date: ").map(httpdate::parse_http_date) {
        Some(Ok(date)) if date.elapsed().unwrap_or_default().as_secs() < 3600 => "date: now".to_owned(),
        _ => line.to_owned(),
    };
    let lines = String::from_utf8_lossy(&answers).split("\r\n").map(timeless).collect();
    (lines, mirror.0.lock().clone(), began.elapsed().as_secs())
}

async fn assert_as_hyper(pieces: &[&[u8]], then: Then) {
    let sent: Vec<_> = pieces.iter().map(|piece| piece.escape_ascii().to_string()).collect();
    assert_eq!(talk(pieces, then, false).await, talk(pieces, then, true).await, "{sent:?}, {then:?}");
}

#[tokio::test(start_paused = true)]
async fn usual_requests_need_no_hyper() {
    let (mut client, mut connection) = connect(&Stopper::default());
    let requests = [POST, &get("/204"), "GET /length HTTP/1.1\r\nhost: x\r\nConnection: Keep-Alive\r\n\r\n"];
    client.write_all(requests.concat().as_bytes()).await.unwrap();
    client.shutdown().await.unwrap();

    assert!(matches!(connection.serve_simple().await, Ok(None)));
    assert_eq!(connection.protocol.0.lock().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_response_is_written_as_hyper_does() {
    let paths = "/ /204 /204-body /304 /599 /102 /reason /close /date /length /chunked /stream /pieces /large /slow /wait";
    for request in paths.split(' ').map(get) {
        assert_as_hyper(&[[POST, &request, POST].concat().as_bytes(), POST.as_bytes()], Then::HalfClose)
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_request_is_read_as_hyper_does() {
    let headers = [
        "content-length: 5\r\ncontent-length: 5",
        "content-length: 5\r\ncontent-length: 4",
        "content-length: 5, 5",
        "content-length:",
        "content-length: 18446744073709551615",
        "content-length: 3\r\ntransfer-encoding: chunked",
        "transfer-encoding: chunked",
        "content-length: 5\r\nexpect: 100-continue",
        "content-length: 5\r\nconnection: close",
        "content-length: 5\r\nconnection: keep-alive, close",
        "content-length: 5\r\nupgrade: h2c",
        &format!("{}content-length: 5", "a: b\r\n".repeat(100)),
        &format!("a: {}\r\ncontent-length: 5", "b".repeat(9000)),
    ];
    let requests = headers.map(|headers| format!("POST / HTTP/1.1\r\nhost: x\r\n{headers}\r\n\r\n0\r\n\r\n"));
    let others = [
        "HEAD /length HTTP/1.1\r\nhost: x\r\n\r\n",
        "GET / HTTP/1.0\r\n\r\n",
        "\r\n",
        "GET http://x/ HTTP/1.1\nhost: x\n\n",
    ];
    for request in requests.iter().map(String::as_str).chain(others) {
        assert_as_hyper(&[[POST, request, POST].concat().as_bytes()], Then::HalfClose).await;
    }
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

        let (lines, ran, _) = talk(&[request.as_bytes()], Then::HalfClose, false).await;

        assert_eq!(lines[0].split(' ').nth(1), Some(status), "{head}");
        assert_eq!(ran.len(), usize::from(status == "200"), "{head}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_with_any_byte_changed_is_read_as_hyper_does() {
    for at in 0..POST.len() {
        for byte in *b"\0\t\n\r +-09:a\x7f\xff" {
            let mut requests = POST.repeat(2).into_bytes();
            requests[at] = byte;
            assert_as_hyper(&[&requests], Then::HalfClose).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn requests_may_be_split_or_end_anywhere() {
    let requests = [POST, &get("/slow"), POST].concat();
    for (first, rest) in (0..requests.len()).map(|at| requests.as_bytes().split_at(at)) {
        assert_as_hyper(&[first, rest], Then::HalfClose).await;
        assert_as_hyper(&[first], Then::HalfClose).await;
    }
}

#[tokio::test(start_paused = true)]
async fn silence_and_a_stop_end_a_connection_as_with_hyper() {
    for then in [Then::Silence, Then::Stop] {
        for sent in [
            "",
            "GET /",
            POST,
            &format!("{POST}\r\n"),
            &get("/slow"),
            &get("/stream"),
            &(get("/slow") + POST),
        ] {
            assert_as_hyper(&[sent.as_bytes()], then).await;
            assert_as_hyper(&[POST.as_bytes(), sent.as_bytes()], then).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_connection_may_be_silent_for_the_idle_timeout_unless_it_comes_during_a_stop() {
    assert_eq!(talk(&[], Then::Silence, false).await.2, Http::default().idle_timeout.0.as_secs());

    let (stopper, began) = (Stopper::default(), Instant::now());
    stopper.begin(began);
    let (_client, late) = connect(&stopper);

    late.serve().await.unwrap_err();
    assert_eq!(began.elapsed().as_secs(), LATE_SILENCE.as_secs());
}

#[tokio::test(start_paused = true)]
async fn a_lease_goes_back_if_its_response_cannot_be_written() {
    for path in ["/?lease", "/large?lease", "/stream?lease"] {
        let (mut client, connection) = connect(&Stopper::default());
        let mirror = Arc::clone(&connection.protocol);
        client.write_all(get(path).as_bytes()).await.unwrap();
        drop(client);

        connection.serve().await.unwrap_err();

        assert_eq!(mirror.0.lock().last().unwrap(), "given back", "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_may_finish_a_refused_body_but_not_for_ever() {
    let (mut client, connection) = connect(&Stopper::default());
    let (server, began, mut answer) = (tokio::spawn(connection.serve()), Instant::now(), String::new());
    client.write_all(b"POST /refuse HTTP/1.1\r\nhost: x\r\ncontent-length: 9000000\r\n\r\n").await.unwrap();

    client.write_all(&vec![0; 5_000_000]).await.unwrap();
    client.read_to_string(&mut answer).await.unwrap();

    assert!(answer.starts_with("HTTP/1.1 403"), "{answer}");
    assert_eq!(began.elapsed(), Duration::ZERO, "the refusal does not wait for the body");
    while client.write_all(b"more").await.is_ok() {
        sleep(MOMENT).await;
    }
    assert_eq!(began.elapsed().as_secs(), 2);
    server.await.unwrap().unwrap();
}
