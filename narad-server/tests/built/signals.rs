//! What the built broker does on a signal.

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};

use crate::real_broker::{Broker, serve};

/// Sends a request on a connection that the client would keep.
fn send(broker: &Broker, line: &str) -> TcpStream {
    let mut stream = TcpStream::connect(broker.url().replace("http://", "")).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    write!(stream, "{line} HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
    stream
}

/// Reads until the broker closes the connection.
fn last_answer(mut stream: TcpStream) -> String {
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.contains("connection: close"), "{answer}");
    answer
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_fails_readyz_and_serves_for_the_delay_or_until_a_second_signal() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = serve(dir.path());
    command.env("NARAD_HTTP_SHUTDOWN_DELAY", "1h");
    let broker = Broker::spawn(command).unwrap();
    broker.ready().await;
    broker.create_topic("t").await;
    let (client, waiting) = (broker.client("t"), send(&broker, "GET /v1/topics/t/consume?wait=10s"));

    broker.signal("-TERM");
    broker.until_said("until load balancers have noticed").await;

    assert!(last_answer(send(&broker, "GET /readyz")).starts_with("HTTP/1.1 503"));
    assert_eq!(client.get("/healthz").await.status, 200);
    assert_eq!(client.produce("", "meanwhile").await.status, 202);
    assert!(last_answer(waiting).contains("meanwhile"));
    assert!(broker.terminate().await.success());
}
