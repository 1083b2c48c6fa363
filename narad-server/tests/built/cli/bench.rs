//! `narad bench`: its requests, its measurements, and its exit.

use std::{
    io::Write,
    net::{TcpListener, TcpStream},
    process::{Command, Stdio},
};

use narad_client::internal::batch::contents;
use serde_json::{Value, json};
use test_support::http_support::Narad;

use super::stub::{Answer, Stub, broker_with_topic, read_request};

async fn broker(produce: impl Fn() -> Answer + Send + Sync + 'static) -> Stub {
    Stub::start(move |asked| {
        if asked.request.contains("/produce") {
            return produce();
        }
        Answer::body(200, &topic())
    })
    .await
}

fn topic() -> String {
    let topic = json!({"name": "t", "id": "00000000000000aa", "partitions": 3, "retention_ms": 0,
        "visibility_timeout_ms": 30000, "max_in_flight_per_partition": 1024,
        "max_acked_ahead_per_partition": 1024, "created_at": 1_700_000_000});
    topic.to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn everything_produced_is_consumed_again_and_measured() {
    let narad = broker_with_topic(&json!({"name": "t"})).await;
    let address = narad.server.addr().to_string();
    let args =
        ["--json", "bench", "t", "--messages", "300", "--duration", "60s", "--size", "1KiB", "--consume"];
    let ran = super::stub::narad(&address, &args, b"").await;
    assert_eq!(ran.status, 0, "{}", ran.stderr);
    let phases = ran.objects();
    assert_eq!((&phases[0]["phase"], &phases[1]["phase"]), (&json!("produce"), &json!("consume")));
    for phase in &phases {
        assert_eq!((&phase["messages"], &phase["bytes"]), (&json!(300), &json!(300 * 1024)), "{phase}");
        assert_eq!(phase["errors"], json!([]));
        let latency = |name: &str| phase["latency_us"][name].as_u64().unwrap();
        assert!(0 < latency("p50") && latency("p50") <= latency("p99") && latency("p99") <= latency("max"));
    }
    assert_eq!(requests(&phases[0]), 300, "each request is in one bucket");
    narad.get("/v1/topics/t/consume").await.is(204);
    let described = narad.get("/v1/topics/t").await.json();
    let lag: u64 = described["partition_stats"].as_array().unwrap().iter().map(lag_of).sum();
    assert_eq!(lag, 0);

    let ran = super::stub::narad(&address, &["bench", "t", "--messages", "20", "--rate", "2000"], b"").await;
    let text = ran.text();
    assert!(
        text.starts_with("produce: 20 messages in ") && text.contains("latency of a produce: p50 "),
        "{text}"
    );
    assert!(text.contains("up to ") && text.contains('#'), "{text}");
}

fn lag_of(partition: &Value) -> u64 {
    partition["lag_messages"].as_u64().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_are_counted_by_their_messages_and_timed_by_their_requests() {
    let narad = broker_with_topic(&json!({"name": "t"})).await;
    let address = narad.server.addr().to_string();
    let run = async |more: &[&str]| {
        let args = [&["--json", "bench", "t", "--duration", "60s", "--consume"], more].concat();
        let ran = super::stub::narad(&address, &args, b"").await;
        assert_eq!(ran.status, 0, "{}", ran.stderr);
        ran.objects()
    };
    for size in [1, 1000] {
        let phases = run(&["--messages", "250", "--batch", "100", "--size", &size.to_string()]).await;
        for phase in &phases {
            // Consumed messages have the same size as stored ones.
            assert_eq!((&phase["messages"], &phase["bytes"]), (&json!(250), &json!(250 * size)), "{phase}");
        }
        assert_eq!((&phases[0]["batch"], &phases[1]["batch"]), (&json!(100), &Value::Null));
        assert_eq!(requests(&phases[0]), 3, "the last of them is smaller");
    }
    // The longest possible body: 16 bytes before all messages, and 5 for each.
    let size = (((16 << 20) - 16) / 16 - 5).to_string();
    let phases = run(&["--messages", "16", "--batch", "16", "--size", &size, "--connections", "1"]).await;
    assert_eq!((&phases[0]["messages"], &phases[1]["messages"]), (&json!(16), &json!(16)));

    let rated = ["bench", "t", "--messages", "90", "--batch", "30", "--rate", "300", "--connections", "1"];
    let began = std::time::Instant::now();
    let text = super::stub::narad(&address, &rated, b"").await.text();
    // The third batch is due when sixty messages are due.
    assert!(began.elapsed() >= std::time::Duration::from_millis(200), "{text}");
    assert!(text.starts_with("produce: 90 messages in ") && text.contains(" in batches of 30: "), "{text}");
    assert!(text.contains("latency of a batch produce: p50 "), "{text}");
}

fn requests(phase: &Value) -> u64 {
    phase["histogram"].as_array().unwrap().iter().map(|bucket| bucket["count"].as_u64().unwrap()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_has_the_key_in_each_message_and_ends_with_what_is_left() {
    let stub = broker(|| Answer::body(202, r#"{"accepted":40}"#)).await;
    stub.script("produce/batch", [Answer::status(503), Answer::body(202, r#"{"accepted":39}"#)]);
    let args = ["--json", "bench", "t", "--messages", "170", "--batch", "40", "--connections", "1"];
    let ran = stub.narad(&[&args[..], &["--key", "k\"", "--size", "10"]].concat(), b"").await;
    assert_eq!(ran.status, 1);
    let asked = stub.asked();
    let sent: Vec<_> =
        asked.iter().filter(|asked| asked.is_batch()).map(|asked| contents(&asked.body).unwrap()).collect();
    assert_eq!(sent.iter().map(Vec::len).collect::<Vec<_>>(), [40, 40, 40, 40, 10]);
    for message in sent.iter().flatten() {
        assert_eq!((message.key, message.payload.unwrap().len()), (&b"k\""[..], 10));
    }
    let phase = &ran.objects()[0];
    assert_eq!(
        (&phase["messages"], &phase["bytes"], requests(phase)),
        (&json!(80), &json!(800), 2),
        "{phase}"
    );
    let kinds: Vec<(&Value, &Value)> =
        phase["errors"].as_array().unwrap().iter().map(|error| (&error["kind"], &error["count"])).collect();
    let nonsense = json!("an answer that makes no sense");
    // The stub answered the last batch as if it were full.
    assert_eq!(kinds, [(&nonsense, &json!(2)), (&json!("status 503 Service Unavailable"), &json!(1))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_no_broker_takes_is_refused_before_one_is_asked() {
    let stub = broker(|| Answer::status(202)).await;
    let ran = stub.narad(&["bench", "t", "--batch", "1000", "--size", "1MiB"], b"").await;
    assert_eq!((ran.status, ran.stdout.as_slice()), (2, &b""[..]));
    assert!(ran.stderr.contains("--batch 15 or less"), "{}", ran.stderr);
    for batch in ["0", "1001"] {
        let ran = stub.narad(&["bench", "t", "--batch", batch], b"").await;
        assert!(ran.status == 2 && ran.stderr.contains("1..=1000"), "{}", ran.stderr);
    }
    assert!(stub.asked().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_are_counted_by_their_kind_and_make_the_status_1() {
    let stub = broker(|| Answer::status(202)).await;
    stub.script(
        "/produce",
        [Answer(503, Some(1), r#"{"error":"the disk is full"}"#.into()), Answer::status(429)],
    );
    let args = ["--json", "bench", "t", "--messages", "10", "--connections", "2", "--duration", "60s"];
    let ran = stub.narad(&args, b"").await;
    assert_eq!(ran.status, 1);
    let phase = &ran.objects()[0];
    assert_eq!(phase["messages"], json!(8), "{phase}");
    let errors = phase["errors"].as_array().unwrap();
    assert_eq!(errors.len(), 2);
    assert_eq!(
        (&errors[1]["kind"], &errors[1]["count"]),
        (&json!("status 503 Service Unavailable"), &json!(1))
    );
    assert!(errors[1]["example"].as_str().unwrap().contains("the disk is full"));
    assert_eq!(stub.produced().len(), 10, "nothing is tried again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_not_there_is_an_error_and_no_measurement() {
    let stub = Stub::start(|_| Answer::body(404, r#"{"error":"there is no topic t"}"#)).await;
    let ran = stub.narad(&["bench", "t"], b"").await;
    assert_eq!((ran.status, ran.stdout.as_slice()), (1, &b""[..]));
    assert!(ran.stderr.contains("there is no topic t"), "{}", ran.stderr);
    assert_eq!(stub.asked().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_run_reports_no_more_than_its_rate() {
    let stub = broker(|| Answer::status(202)).await;
    let rated = ["--json", "bench", "t", "--messages", "1", "--rate", "1", "--connections", "1"];

    let phase: Value =
        serde_json::from_str(&super::stub::narad(stub.address(), &rated, b"").await.text()).unwrap();

    assert!(phase["messages"] == 1 && phase["messages_per_second"].as_f64().unwrap() <= 1.0, "{phase}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_beyond_the_rate_is_cut_and_the_reported_time_has_passed() {
    let stub = broker(|| Answer::body(202, r#"{"accepted":200}"#)).await;
    let rated = ["--json", "bench", "t", "--rate", "100", "--batch", "1000", "--duration", "2s"];
    let begun = std::time::Instant::now();

    let phase = stub.narad(&rated, b"").await.objects().remove(0);

    assert_eq!((stub.produced().len(), &phase["messages"]), (200, &json!(200)), "{phase}");
    assert!((2.0..begun.elapsed().as_secs_f64()).contains(&phase["seconds"].as_f64().unwrap()), "{phase}");
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_above_the_brokers_limit_are_left_out_and_the_limit_is_named() {
    let narad = Narad::start_with(|config| config.http.max_connections = 4).await;
    narad.ready().await;
    narad.create("t").await;
    let args = ["--json", "bench", "t", "--messages", "500", "--connections", "40", "--consume"];

    let ran = super::stub::narad(&narad.url(""), &args, b"").await;

    assert!(ran.status == 0 && ran.stderr.contains("http.max_connections"), "{}", ran.stderr);
    let phases = ran.objects();
    for phase in [&phases[0], &phases[1]] {
        assert!(phase["messages"] == 500 && phase["connections"].as_u64().unwrap() <= 4, "{phase}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupt_ends_with_the_figures_so_far() {
    let stub = broker(|| Answer::status(202)).await;
    let mut command = test_support::clean_env::narad();
    command
        .args(["--json", "bench", "t", "--duration", "10m", "--rate", "1000"])
        .env("NARAD_ADDR", stub.address());
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    while stub.produced().len() < 5 {
        tokio::task::yield_now().await;
    }
    assert!(Command::new("kill").args(["-INT", &child.id().to_string()]).status().unwrap().success());
    let ran = tokio::task::spawn_blocking(|| child.wait_with_output().unwrap()).await.unwrap();
    let phase: Value = serde_json::from_slice(&ran.stdout).unwrap();
    assert_eq!((ran.status.code(), &phase["interrupted"]), (Some(0), &json!(true)), "{phase}");
    assert!(phase["messages"].as_u64().unwrap() >= 5 && phase["seconds"].as_f64().unwrap() < 600.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_figures_of_producing_are_printed_before_consuming_begins() {
    let stub = broker(|| Answer::status(202)).await;
    stub.script("/consume", vec![Answer::status(204); 10]);
    let mut command = test_support::clean_env::narad();
    command.args(["bench", "t", "--messages", "1", "--connections", "1", "--consume"]);
    let mut child = command.env("NARAD_ADDR", stub.address()).stdout(Stdio::piped()).spawn().unwrap();
    while !stub.asked().iter().any(|asked| asked.request.contains("/consume")) {
        assert!(child.try_wait().unwrap().is_none(), "it has ended without a consume");
        tokio::task::yield_now().await;
    }

    child.kill().unwrap();

    let printed = String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap();
    assert!(printed.starts_with("produce: 1 message"), "{printed}");
}

/// Reads a request, writes `answer` byte by byte, and returns the head of the request.
fn answer_slowly(connection: &mut TcpStream, answer: &str) -> String {
    let head = read_request(connection);
    connection.set_nodelay(true).unwrap();
    answer.bytes().for_each(|byte| connection.write_all(&[byte]).unwrap());
    head
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_of_a_proxy_are_read_in_each_framing_and_a_closed_connection_is_replaced() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let described = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{}", topic().len(), topic());
    let connections = [
        &[
            "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 202 Accepted\r\nContent-Length: 14\r\n\r\n{\"accepted\":2}",
            "HTTP/1.1 202 Accepted\r\nTransfer-Encoding: chunked\r\n\r\n\
             b\r\n{\"accepted\"\r\n3\r\n:2}\r\n0\r\nx: y\r\n\r\n",
            "HTTP/1.1 202 Accepted\r\nConnection: Close\r\nContent-Length: 14\r\n\r\n{\"accepted\":2}",
        ][..],
        &["HTTP/1.0 502 Bad Gateway\r\n\r\nno upstream"],
        &["HTTP/1.1 202 Accepted\r\nContent-Length: 14\r\n\r\n{\"acc"],
        &["HTTP/1.1 202 Accepted\r\nContent-Length: 14\r\n\r\n{\"accepted\":2}"],
    ];
    let proxy = std::thread::spawn(move || {
        answer_slowly(&mut listener.accept().unwrap().0, &described);
        let mut heads = Vec::new();
        for answers in connections {
            let (mut connection, _) = listener.accept().unwrap();
            heads.extend(answers.iter().map(|answer| answer_slowly(&mut connection, answer)));
            connection.shutdown(std::net::Shutdown::Both).ok();
        }
        heads
    });

    let args = [
        "--json",
        "bench",
        "t",
        "--messages",
        "12",
        "--batch",
        "2",
        "--connections",
        "1",
        "--duration",
        "10m",
    ];
    let ran = super::stub::narad(&format!("http://ann:secret@{address}/base"), &args, b"").await;

    let phase = &ran.objects()[0];
    assert_eq!(phase["messages"], 8, "{phase}");
    let errors = &phase["errors"];
    assert_eq!((&errors[0]["kind"], &errors[0]["count"]), (&json!("no answer"), &json!(1)), "{phase}");
    assert_eq!(errors[1]["example"], "no upstream (502 Bad Gateway)");
    for head in proxy.join().unwrap() {
        assert!(head.starts_with("POST /base/v1/topics/t/produce/batch HTTP/1.1\r\n"), "{head}");
        assert!(head.contains(&format!("\r\nhost: {address}\r\n")), "{head}");
        assert!(head.contains("\r\nauthorization: Basic YW5uOnNlY3JldA==\r\n"), "{head}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_opened_before_a_message_needs_them() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let described = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{}", topic().len(), topic());
    let (counted, count) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        answer_slowly(&mut listener.accept().unwrap().0, &described);
        counted.send(listener.incoming().take(3).flatten().count())
    });

    super::stub::narad(&address, &["bench", "t", "--messages", "1", "--connections", "3"], b"").await;

    assert_eq!(count.recv_timeout(std::time::Duration::from_secs(20)), Ok(3));
}
