//! `narad sub` and `narad replay`: payloads are written unchanged, and acked only afterwards.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::BufMut;
use narad_client::internal::batch::Content;
use serde_json::{Value, json};

use super::stub::{Answer, Asked, Stub, read_request};

const PAYLOADS: [&[u8]; 5] = [br#"{"a": 1.0,  "b":[1]}"#, b" 42 ", b"hello", br#""hello""#, b"\0\xFF"];

/// Returns the offset `index` with its payload.
fn message(index: usize) -> (usize, &'static [u8]) {
    (index, PAYLOADS[index])
}

/// Returns a binary list of messages in partition 0. A replay has `next_offset`. Otherwise the messages are leased.
fn list(messages: &[(usize, &[u8])], next_offset: Option<usize>) -> Vec<u8> {
    let mut body = b"NRM1".to_vec();
    body.put_u32(u32::try_from(messages.len()).unwrap());
    body.put_i64(next_offset.map_or(-1, |next| i64::try_from(next).unwrap()));
    body.put_u8(0); // Not compacted.
    for &(offset, payload) in messages {
        let receipt = if next_offset.is_some() { String::new() } else { format!("0:{offset}:77") };
        body.put_u32(0); // The partition.
        body.put_u64(offset as u64);
        body.put_i64(1_700_000_000_000);
        body.put_u32(u32::from(next_offset.is_none())); // The deliveries.
        body.put_u32(u32::try_from(receipt.len()).unwrap());
        body.put_slice(receipt.as_bytes());
        Content { payload: Some(payload), ..Content::default() }.write(&mut body);
    }
    body
}

/// Starts a fake topic with all payloads. It delivers up to `max` of them at a time, and accepts every ack.
async fn topic() -> Stub {
    let next = AtomicUsize::new(0);
    Stub::start(move |asked| {
        if asked.request.contains("/ack") {
            return ack_all(asked, 204);
        }
        let from = next.load(Ordering::SeqCst);
        let to = PAYLOADS.len().min(from + max(asked));
        next.store(to, Ordering::SeqCst);
        match (from..to).map(message).collect::<Vec<_>>() {
            none if none.is_empty() => Answer::status(204),
            some => Answer(200, None, list(&some, None)),
        }
    })
    .await
}

fn max(asked: &Asked) -> usize {
    let (_, query) = asked.request.split_once('?').unwrap();
    query.split('&').find_map(|part| part.strip_prefix("max=")).unwrap().parse().unwrap()
}

fn receipts(asked: &Asked) -> Vec<String> {
    let body: Value = serde_json::from_slice(&asked.body).unwrap();
    serde_json::from_value(body["receipt_handles"].clone()).unwrap()
}

fn ack_all(asked: &Asked, status: u16) -> Answer {
    let results: Vec<Value> = receipts(asked).iter().map(|_| json!({"status": status})).collect();
    Answer::body(200, &json!({"results": results}).to_string())
}

fn acks(stub: &Stub) -> Vec<Asked> {
    stub.asked().into_iter().filter(|asked| asked.request.contains("/ack")).collect()
}

fn all_lines() -> Vec<u8> {
    PAYLOADS.iter().flat_map(|bytes| [*bytes, &b"\n"[..]].concat()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn draining_gives_every_payload_byte_for_byte_and_acks_it() {
    let stub = topic().await;
    let ran = stub.narad(&["sub", "t", "--raw", "--wait", "0"], b"").await;
    assert_eq!(ran.status, 0, "{}", ran.stderr);
    assert_eq!(ran.stdout, all_lines());
    let acks = acks(&stub);
    assert_eq!(acks.len(), 1);
    assert_eq!(acks[0].request, "POST /v1/topics/t/ack");
    assert_eq!(receipts(&acks[0]), ["0:0:77", "0:1:77", "0:2:77", "0:3:77", "0:4:77"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn max_leases_no_more_than_it_writes() {
    let stub = topic().await;
    let ran = stub.narad(&["sub", "t", "--max", "2", "--partition", "0"], b"").await;
    assert_eq!(ran.status, 0, "{}", ran.stderr);
    assert_eq!(ran.stdout, b"{\"a\": 1.0,  \"b\":[1]}\n 42 \n");
    let asked = stub.asked();
    assert_eq!(asked.len(), 2, "one consume and one ack");
    assert_eq!(asked[0].request, "GET /v1/topics/t/consume?wait=10000ms&max=2&partition=0");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_ack_settles_nothing() {
    let stub = topic().await;
    let ran = stub.narad(&["sub", "t", "--no-ack", "--wait", "0"], b"").await;
    assert_eq!(ran.status, 0, "{}", ran.stderr);
    assert_eq!(ran.stdout, all_lines());
    assert!(acks(&stub).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn json_is_one_object_a_line() {
    let stub = topic().await;
    let ran = stub.narad(&["--json", "sub", "t", "--wait", "0"], b"").await;
    assert_eq!(ran.status, 0, "{}", ran.stderr);
    let objects = ran.objects();
    assert_eq!(objects.len(), PAYLOADS.len());
    assert_eq!(objects[0]["payload"], json!({"a": 1.0, "b": [1]}));
    assert_eq!((&objects[4]["payload_encoding"], &objects[4]["payload"]), (&json!("base64"), &json!("AP8=")));
    assert_eq!(objects[2]["receipt_handle"], "0:2:77");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receipt_that_is_gone_is_reported() {
    let stub = topic().await;
    let results = json!({"results": [{"status": 204}, {"status": 410, "error": "the lease ran out"}]});
    stub.script("/ack", [Answer::body(200, &results.to_string())]);
    let ran = stub.narad(&["sub", "t", "--max", "2"], b"").await;
    assert_eq!(ran.status, 1);
    assert!(ran.stderr.contains("partition 0 offset 1: not acked"), "{}", ran.stderr);
    assert!(ran.stderr.contains("the lease ran out"), "{}", ran.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_goes_away_is_no_error_and_messages_go_back() {
    let stub = topic().await;
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut narad = test_support::clean_env::narad();
    narad.args(["--server", stub.address(), "sub", "t", "--raw", "--wait", "0"]).stdout(writer);
    let output = tokio::task::spawn_blocking(move || narad.output().unwrap()).await.unwrap();
    assert!(output.status.success());
    assert!(output.stderr.is_empty(), "{}", String::from_utf8_lossy(&output.stderr));
    let acks = acks(&stub);
    assert_eq!(acks.len(), 1);
    assert_eq!(acks[0].request, "POST /v1/topics/t/ack?extend=0&untouched=true", "given back, not acked");
    assert_eq!(receipts(&acks[0]).len(), PAYLOADS.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_goes_away_while_nothing_comes_ends_it() {
    let stub = topic().await;
    let (mut reader, writer) = std::io::pipe().unwrap();
    let mut narad = test_support::clean_env::narad();
    narad.args(["--server", stub.address(), "sub", "t", "--raw"]).stdout(writer);
    let mut child = narad.spawn().unwrap();
    drop(narad);
    let mut lines = vec![0; all_lines().len()];
    let read = move || std::io::Read::read_exact(&mut reader, &mut lines).map(|()| lines);
    assert_eq!(tokio::task::spawn_blocking(read).await.unwrap().unwrap(), all_lines());
    // The reader is gone, and no further message arrives that would reveal this.
    let ended = async {
        loop {
            if let Some(status) = child.try_wait().unwrap() {
                return status;
            }
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    let ended = tokio::time::timeout(std::time::Duration::from_secs(120), ended).await;
    let _ = child.kill();
    assert!(ended.expect("the command ends when its reader is gone").success());
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_are_renewed_while_the_reader_is_slow_and_acked_afterwards_also_after_sigterm() {
    // No pipe has room for this.
    let payload = "x".repeat(2 << 20);
    let batch = list(&[(2, payload.as_bytes())], None);
    let stub = Stub::start(move |asked| match &asked.request {
        request if request.contains("/ack") => ack_all(asked, 204),
        request if request.contains("/consume") => Answer(200, None, batch.clone()),
        request if request.contains("/groups/") => Answer::status(200),
        _ => {
            let topic = json!({"name": "t", "id": "00000000000000aa", "partitions": 1, "retention_ms": 0,
                               "visibility_timeout_ms": 90, "created_at": 1_700_000_000});
            Answer::body(200, &topic.to_string())
        }
    })
    .await;
    let mut narad = test_support::clean_env::narad();
    narad.args(["--server", stub.address(), "sub", "t", "--group", "g"]);
    let child = narad.stdout(std::process::Stdio::piped()).spawn().unwrap();

    let renewed = async {
        while acks(&stub).len() < 3 {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    let renewed = tokio::time::timeout(std::time::Duration::from_secs(30), renewed).await;
    let while_waiting = acks(&stub);
    assert!(std::process::Command::new("kill").arg(child.id().to_string()).status().unwrap().success());
    let output = tokio::task::spawn_blocking(move || child.wait_with_output().unwrap()).await.unwrap();

    renewed.expect("the leases are renewed again and again");
    for renewal in while_waiting {
        assert_eq!(renewal.request, "POST /v1/topics/t/ack?group=g&extend=true");
        assert_eq!(receipts(&renewal), ["0:2:77"]);
    }
    assert_eq!((output.status.code(), output.stdout.len()), (Some(0), payload.len() + 1));
    assert!(acks(&stub).iter().any(|ack| ack.request == "POST /v1/topics/t/ack?group=g"));
}

/// Accepts a connection and answers its request. Returns the request's head.
fn answer_one(listener: &std::net::TcpListener, body: &[u8]) -> String {
    let (mut connection, _) = listener.accept().unwrap();
    let asked = read_request(&connection);
    let head = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len());
    std::io::Write::write_all(&mut connection, &[head.as_bytes(), body].concat()).unwrap();
    asked
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_restarts_is_waited_for() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let at = address.clone();
    let server = std::thread::spawn(move || {
        let batch = |index| list(&[message(index)], None);
        answer_one(&listener, &batch(0));
        let acked = answer_one(&listener, br#"{"results":[{"status":204}]}"#);
        assert!(acked.contains("/ack"), "{acked}");
        // The next consume loses its answer, and then no server listens for a moment.
        let (connection, _) = listener.accept().unwrap();
        read_request(&connection);
        super::stub::close(listener);
        drop(connection);
        let listener = std::net::TcpListener::bind(&at).unwrap();
        answer_one(&listener, &batch(1));
        answer_one(&listener, br#"{"results":[{"status":204}]}"#);
    });
    let ran = super::stub::narad(&address, &["sub", "t", "--max", "2", "--raw"], b"").await;
    assert_eq!(
        (ran.status, &ran.stdout[..]),
        (0, &b"{\"a\": 1.0,  \"b\":[1]}\n 42 \n"[..]),
        "{}",
        ran.stderr
    );
    server.join().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_does_not_come_back_is_an_error() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = std::thread::spawn(move || {
        answer_one(&listener, &list(&[message(0)], None));
    });
    let ran = super::stub::narad(&address, &["sub", "t", "--no-ack", "--raw", "--wait", "5s"], b"").await;
    server.join().unwrap();
    assert_eq!(ran.status, 1);
    assert_eq!(ran.stdout, b"{\"a\": 1.0,  \"b\":[1]}\n", "what had come was written");
    assert!(ran.stderr.contains(&address), "{}", ran.stderr);
}

/// A fake partition: offsets 0 and 1 were deleted by retention, and offset 3 cannot be read.
async fn partition() -> Stub {
    Stub::start(|asked| {
        let Some((_, offset)) = asked.request.split_once("offset=") else {
            let stats = json!([{"index": 1, "oldest_offset": 2, "next_offset": 5, "high_watermark": 5}]);
            return Answer::body(
                200,
                &json!({"name": "t", "id": "00000000000000aa", "partitions": 3, "retention_ms": 0,
                        "visibility_timeout_ms": 30000, "max_in_flight_per_partition": 1024,
                        "max_acked_ahead_per_partition": 1024, "created_at": 1_700_000_000,
                        "role": "standalone", "partition_stats": stats})
                .to_string(),
            );
        };
        if let Some((from, max)) = offset.split_once("&max=") {
            let (from, max) = (from.parse().unwrap(), max.parse().unwrap());
            let found: Vec<usize> = [2, 4].into_iter().filter(|&offset| offset >= from).take(max).collect();
            let next = found.last().map_or(from.max(5), |last| last + 1);
            let messages: Vec<_> = found.into_iter().map(message).collect();
            return Answer(200, None, list(&messages, Some(next)));
        }
        match offset.parse::<usize>().unwrap() {
            0 | 1 => Answer::body(410, r#"{"error":"offset 0 is no longer kept; the oldest is 2"}"#),
            3 => Answer::body(410, r#"{"error":"record 3 cannot be read"}"#),
            _ => Answer::status(204),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_passes_over_what_is_gone_and_ends_at_the_end() {
    let stub = partition().await;
    let ran = stub.narad(&["replay", "t", "--partition", "1"], b"").await;
    assert_eq!(ran.stdout, b"hello\n\0\xFF\n");
    assert!(ran.stderr.contains("offset 3: passed over: record 3 cannot be read"), "{}", ran.stderr);
    assert_eq!(ran.status, 1, "not all of it could be read");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_of_records_that_cannot_be_read_is_one_complaint() {
    let stub = partition().await;
    stub.script("max=", [Answer(200, None, list(&[], Some(5)))]);
    stub.script("offset=2", [Answer::body(410, r#"{"error":"record 2 cannot be read"}"#)]);
    let ran = stub.narad(&["replay", "t", "--partition", "1"], b"").await;
    assert_eq!((ran.status, ran.stdout.as_slice()), (1, &b""[..]));
    assert_eq!(ran.stderr, "narad: offsets 2 to 4: passed over: record 2 cannot be read\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_fails_if_its_partition_loses_its_end() {
    let stub = partition().await;
    let longer = json!({"name": "t", "id": "00000000000000aa", "partitions": 3, "retention_ms": 0,
                        "visibility_timeout_ms": 30000, "created_at": 1_700_000_000,
                        "partition_stats": [{"index": 1, "oldest_offset": 2, "high_watermark": 9}]});
    stub.script("topics/t?partition=1", [Answer::body(200, &longer.to_string())]);

    let ran = stub.narad(&["replay", "t", "--partition", "1", "--from", "4"], b"").await;

    ran.fails(1, "partition 1 has lost its end during the replay, and now ends at offset 5");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_from_beyond_the_end_says_so() {
    let stub = partition().await;
    let ran = stub.narad(&["replay", "t", "--partition", "1", "--from", "5"], b"").await;
    assert_eq!((ran.status, ran.stdout.as_slice()), (0, &b""[..]));
    assert_eq!(ran.stderr, "nothing is at offset 5 yet: the end of partition 1 is 5\n");

    let ran = stub.narad(&["replay", "t", "--partition", "1", "--from", "6"], b"").await;
    assert_eq!((ran.status, ran.stdout.as_slice()), (1, &b""[..]));
    assert_eq!(ran.stderr, "narad: offset 6 lies beyond the end of partition 1, which is 5\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn peek_asks_for_several_messages_at_once() {
    let stub = partition().await;
    stub.narad(&["sub", "t", "--peek"], b"").await;
    let asked = stub.asked();
    let reads: Vec<_> =
        asked.iter().filter_map(|asked| Some(asked.request.split_once("offset=")?.1)).collect();
    assert_eq!(reads, ["2&max=3", "3"], "the messages, and the reason for the gap");
}

#[tokio::test(flavor = "multi_thread")]
async fn peek_shows_what_waits_and_leases_nothing() {
    let stub = partition().await;
    let ran = stub.narad(&["sub", "t", "--peek"], b"").await;
    assert_eq!(ran.stdout, b"hello\n\0\xFF\n");
    assert!(ran.stderr.contains("offset 3: passed over"), "{}", ran.stderr);
    assert_eq!(ran.status, 1);
    let ran = stub.narad(&["sub", "t", "--peek", "--max", "1", "--json"], b"").await;
    assert_eq!((ran.status, ran.objects().len()), (0, 1), "{}", ran.stderr);
    let requests = stub.asked();
    assert!(requests.iter().all(|asked| asked.request.starts_with("GET")));
    let consumes: Vec<_> = requests.iter().filter(|asked| asked.request.contains("/consume")).collect();
    assert!(consumes.iter().all(|asked| asked.request.contains("offset=")), "{consumes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_includes_both_ends() {
    let stub = partition().await;
    let ran =
        stub.narad(&["--json", "replay", "t", "--partition", "1", "--from", "2", "--to", "2"], b"").await;
    assert_eq!((ran.status, ran.objects().len()), (0, 1), "{}", ran.stderr);
    let read: Vec<_> = stub.asked().into_iter().filter(|asked| asked.request.contains("offset=")).collect();
    assert_eq!(read.len(), 1, "nothing past --to is asked for");
    let ran = stub.narad(&["replay", "t", "--partition", "1", "--from", "0", "--to", "2"], b"").await;
    assert_eq!(ran.stdout, b"hello\n");
    assert!(
        ran.stderr.contains("offsets 0 to 1: passed over: offset 0 is no longer kept; the oldest is 2"),
        "{}",
        ran.stderr
    );
    assert_eq!(ran.status, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_61_replay_begins_at_a_time_in_every_partition() {
    let stub = Stub::start(|asked| {
        let query = asked.request.rsplit_once('?').map_or("", |(_, query)| query);
        let stats = json!([{"index": 0, "oldest_offset": 0, "high_watermark": 5},
                           {"index": 1, "oldest_offset": 0, "high_watermark": 9}]);
        let body = match query {
            "partition=0&time=1700000000000" => json!({"partition": 0, "offset": 4, "timestamp_ms": 1_700_000_000_500_u64}),
            "partition=1&time=1700000000000" => json!({"partition": 1, "offset": 9}),
            "partition=0&offset=4&max=1000" => return Answer(200, None, list(&[message(4)], Some(5))),
            "partition=0&offset=5&max=1000" => return Answer(200, None, list(&[], Some(5))),
            "partition=1&offset=9&max=1000" => return Answer(200, None, list(&[], Some(9))),
            _ => json!({"name": "t", "id": "00000000000000aa", "partitions": 2, "retention_ms": 0,
                        "visibility_timeout_ms": 30000, "created_at": 1_700_000_000, "partition_stats": stats}),
        };
        Answer::body(200, &body.to_string())
    })
    .await;
    let ran = stub.narad(&["replay", "t", "--from-time", "2023-11-14T22:13:20Z"], b"").await;
    assert_eq!((ran.status, ran.stdout.as_slice(), ran.stderr.as_str()), (0, &b"\0\xFF\n"[..], ""));
    let ran = stub.narad(&["replay", "t", "--from-time", "2h", "--partition", "0", "--from", "4"], b"").await;
    assert_eq!(ran.status, 2, "there is one beginning");
}

#[tokio::test(flavor = "multi_thread")]
async fn raw_and_json_exclude_each_other() {
    let stub = topic().await;
    let ran = stub.narad(&["--json", "sub", "t", "--raw"], b"").await;
    assert_eq!(ran.status, 2);
    assert!(stub.asked().is_empty());
}
