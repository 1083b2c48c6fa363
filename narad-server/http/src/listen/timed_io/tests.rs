//! Tests of the time limits of a connection.

use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter, duplex};

use super::*;

impl Socket for tokio::io::DuplexStream {}

impl Socket for BufWriter<tokio::io::DuplexStream> {}

const TIMES: Times =
    Times { head: Duration::from_secs(10), first: Duration::from_secs(30), idle: Duration::from_secs(60) };

async fn waited(io: &mut TimedIo<tokio::io::DuplexStream>) -> (Duration, io::Result<usize>) {
    let start = Instant::now();
    let outcome = io.read(&mut [0; 64]).await;
    (start.elapsed(), outcome)
}

fn close_to(waited: Duration, limit: Duration) -> bool {
    waited >= limit && waited < limit + Duration::from_millis(20)
}

#[tokio::test(start_paused = true)]
async fn a_silent_client_and_a_slow_head_are_given_up() {
    let (mut client, server) = duplex(64);
    let (mut io, _) = TimedIo::new(server, TIMES, Link::default());
    let (_silent, server) = duplex(64);
    let (mut silent, _) = TimedIo::new(server, TIMES, Link::default());
    tokio::time::advance(Duration::from_secs(13)).await;
    client.write_all(b"GE").await.unwrap();
    assert!(waited(&mut io).await.1.is_ok());
    tokio::time::advance(Duration::from_secs(4)).await;
    client.write_all(b"T").await.unwrap();
    assert!(waited(&mut io).await.1.is_ok());
    let (time, outcome) = waited(&mut io).await;
    assert_eq!(outcome.unwrap_err().kind(), io::ErrorKind::TimedOut);
    assert!(close_to(time, Duration::from_secs(6)), "bytes that trickle in buy no time: {time:?}");
    assert!(close_to(waited(&mut silent).await.0, Duration::from_secs(7)));
}

#[tokio::test(start_paused = true)]
async fn between_requests_the_idle_time_holds_and_then_the_heads() {
    let (mut client, server) = duplex(64);
    let (mut io, activity) = TimedIo::new(server, TIMES, Link::default());
    activity.request_began();
    activity.body_ended();
    let during = tokio::time::timeout(Duration::from_secs(3600), waited(&mut io)).await;
    assert!(during.is_err(), "a request under way is not timed here");
    activity.request_ended();
    tokio::time::advance(Duration::from_secs(50)).await;
    client.write_all(b"G").await.unwrap();
    assert!(waited(&mut io).await.1.is_ok());
    assert!(close_to(waited(&mut io).await.0, Duration::from_secs(10)));
    activity.request_began();
    activity.request_ended();
    assert!(close_to(waited(&mut io).await.0, Duration::from_secs(60)));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn acknowledgements_are_hurried_only_while_a_request_arrives() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let _client = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (mut io, activity) = TimedIo::new(listener.accept().await.unwrap().0, TIMES, Link::default());
    let mut is_hurried_after = async |step: fn(&Activity)| {
        step(&activity);
        io.stream.set_quickack(false).unwrap();
        tokio::time::timeout(Duration::ZERO, io.read_u8()).await.unwrap_err();
        io.stream.quickack().unwrap()
    };

    assert!(is_hurried_after(Activity::request_began).await);
    assert!(!is_hurried_after(Activity::body_ended).await);
    assert!(!is_hurried_after(Activity::request_ended).await);
    assert!(is_hurried_after(Activity::bytes_arrived).await);
}

#[tokio::test]
async fn a_body_is_left_to_who_reads_it_and_what_follows_is_read_ahead() {
    let (mut client, server) = duplex(64);
    let (mut io, activity) = TimedIo::new(server, TIMES, Link::default());
    activity.request_began();
    client.write_all(b"body").await.unwrap();
    io.flush().await.unwrap();
    assert!(io.ahead.is_empty(), "of a body it would be read piece by piece");
    assert_eq!(io.read(&mut [0; 64]).await.unwrap(), 4);
    activity.body_ended();
    client.write_all(b"next").await.unwrap();
    io.flush().await.unwrap();
    assert_eq!(io.ahead, "next");
    activity.request_ended();
    activity.body_ended();
    assert!(activity.deadline().is_some(), "a body that is dropped late changes nothing");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_take_the_last_bytes_of_a_shutdown_is_given_up() {
    let (_client, server) = duplex(4);
    let (mut io, _) = TimedIo::new(BufWriter::new(server), TIMES, Link::default());
    io.write_all(b"more than fits").await.unwrap();
    let shut = tokio::time::timeout(2 * TIMES.idle, io.shutdown()).await.unwrap();
    assert_eq!(shut.unwrap_err().kind(), io::ErrorKind::TimedOut);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_takes_nothing_of_its_answer_is_given_up() {
    let (_client, server) = duplex(4);
    let (mut io, _) = TimedIo::new(server, TIMES, Link::default());
    let start = Instant::now();
    let error = io.write_all(b"more than fits").await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    assert!(close_to(start.elapsed(), Duration::from_secs(60)));
}
