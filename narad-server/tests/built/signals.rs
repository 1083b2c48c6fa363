//! What the built broker does on a signal.

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};

use test_support::real_broker::{Broker, serve};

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
    let broker = Broker::start_with(command).await;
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

#[cfg(feature = "codec-aead")]
#[tokio::test(flavor = "multi_thread")]
async fn sighup_takes_a_new_key_and_keeps_the_old_ones_if_the_file_is_bad() {
    use std::{fs, os::unix::fs::PermissionsExt};

    const ONE: &str = "1:b25lb25lb25lb25lb25lb25lb25lb25lb25lb25lb24=";
    const TWO: &str = "2:b3RoZXJvdGhlcm90aGVyb3RoZXJvdGhlcm90aGVyb3Q=";
    let dir = tempfile::tempdir().unwrap();
    let (data, keys) = (dir.path().join("data"), dir.path().join("keys"));
    fs::write(&keys, ONE).unwrap();
    fs::set_permissions(&keys, fs::Permissions::from_mode(0o600)).unwrap();
    let topic =
        serde_json::json!({"name": "t", "partitions": 1, "codec": {"name": "aead", "keys": {"file": keys}}});

    for (content, said) in [
        ("nonsense".to_owned(), "line 1: expected"),
        (TWO.to_owned(), "the old ones stay"),
        (TWO.replacen('2', "1", 1), "key 1 is not"),
        (format!("{ONE}\n{TWO}"), "the keys were read again"),
    ] {
        // A new process, because the log leaves out a warning that repeats.
        fs::write(&keys, ONE).unwrap();
        let broker = Broker::start(&data).await;
        let client = broker.client("t");
        // From the second round on, it exists.
        client.http.post(format!("{}/v1/topics", broker.url())).body(topic.to_string()).send().await.unwrap();
        assert_eq!(client.produce("", "before").await.status, 202);

        fs::write(&keys, content).unwrap();
        broker.signal("-HUP");
        broker.until_said(said).await;

        assert_eq!(client.produce("", "after").await.status, 202);
        assert_eq!(client.drain().await, ["before", "after"], "{said}");
        assert!(broker.terminate().await.success());
    }

    fs::write(&keys, TWO).unwrap();
    let broker = Broker::start(&data).await;
    let client = broker.client("t");
    assert_eq!(client.consume("?partition=0&offset=7").await.status, 200, "it has the new key");
    assert_ne!(client.consume("?partition=0&offset=5").await.status, 200, "it has the old key");
}
