//! The binary form of a batch means the same as JSON. The bodies are written as `docs/reference/api/binary.md` says.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::http_support::{Answer, Narad, answer, contract};

const BINARY: &str = "application/vnd.narad.batch";
const BATCH: &str = "/v1/topics/t/produce/batch";
const NULL: &[u8] = &[0xFF; 4];

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

fn plain(payload: &[u8]) -> Vec<u8> {
    [vec![0], sized(payload)].concat()
}

fn batch(expected: i64, messages: &[Vec<u8>]) -> Vec<u8> {
    let count = messages.len() as u32;
    [b"NRB1", &count.to_be_bytes()[..], &expected.to_be_bytes(), &messages.concat()].concat()
}

/// A message with a key, and the headers `b`, `a` and `b`.
fn full() -> Vec<u8> {
    let headers = [sized(b"b"), sized(b"\xFE"), sized(b"a"), NULL.into(), sized(b"b"), sized(b"")];
    [vec![1 | 2], sized(b"\xFF"), vec![0, 0, 0, 3], headers.concat(), sized(b" {} ")].concat()
}

async fn broker_with(topic: Value) -> Narad {
    let narad = Narad::start().await;
    narad.create_single("t", topic).await;
    narad
}

async fn produce(narad: &Narad, headers: &[(&str, &str)], body: Vec<u8>) -> Answer {
    let request = narad.client.post(narad.url(BATCH)).header("content-type", BINARY).body(body);
    let answer =
        answer(headers.iter().fold(request, |request, (name, value)| request.header(*name, *value))).await;
    contract::check(&Method::POST, BATCH, &answer);
    answer
}

/// Returns the first `count` messages as JSON, once they are in the partition.
async fn stored(narad: &Narad, count: u64) -> Value {
    let path = "/v1/topics/t/consume?partition=0&offset=0&max=1000";
    narad.until(path, |answer| answer.json()["next_offset"] == count).await.json()["messages"].take()
}

async fn consume(narad: &Narad, query: &str) -> Vec<u8> {
    let request = narad.client.get(narad.url(&format!("/v1/topics/t/consume?{query}")));
    let response = request.header("accept", BINARY).send().await.unwrap();
    assert_eq!(
        (response.status().as_u16(), &response.headers()["content-type"]),
        (200, &BINARY.parse().unwrap())
    );
    response.bytes().await.unwrap().into()
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> &'a [u8] {
    rest.split_off(..length).unwrap()
}

fn number(rest: &mut &[u8], length: usize) -> u64 {
    take(rest, length).iter().fold(0, |high, low| high << 8 | u64::from(*low))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_reads_the_same_in_either_form_whichever_wrote_it() {
    let narad = broker_with(json!({"compaction": "tombstones"})).await;
    let tombstone = [vec![1], sized(b"gone"), NULL.into()].concat();
    let json = r#"{"messages":[{"key":"/w==","key_encoding":"base64","payload":"IHt9IA==","payload_encoding":"base64",
        "headers":{"b":{"base64":"/g=="},"a":null,"b":""}},{"key":"gone","tombstone":true,"payload":null}]}"#;

    let accepted = produce(&narad, &[], batch(-1, &[full(), tombstone.clone()])).await.is(202);
    narad.post(BATCH, json).await.is(202);

    assert_eq!(accepted.json()["accepted"], 2);
    let as_json = stored(&narad, 4).await;
    for field in ["key", "key_encoding", "headers", "payload", "payload_type"] {
        assert_eq!([&as_json[0][field], &as_json[1][field]], [&as_json[2][field], &as_json[3][field]]);
    }
    let list = consume(&narad, "partition=0&offset=0&max=10").await;
    let rest = &mut &*list;
    assert_eq!(take(rest, 17), b"NRM1\0\0\0\x04\0\0\0\0\0\0\0\x04\0");
    for (offset, content) in [full(), tombstone.clone(), full(), tombstone].iter().enumerate() {
        assert_eq!([number(rest, 4), number(rest, 8)], [0, offset as u64]);
        assert_eq!(number(rest, 8) / 1000, as_json[offset]["timestamp"]);
        assert_eq!(take(rest, 8), [0; 8], "a replay has neither deliveries nor a handle");
        assert_eq!(take(rest, content.len()), content);
    }
    assert!(rest.is_empty());
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leased_message_has_a_handle_and_a_delayed_one_stays() {
    let narad = broker_with(json!({})).await;
    let delayed = [&[4 | 8, 0, 0, 0, 0][..], &3_600_000_u64.to_be_bytes(), &sized(b"later")].concat();
    produce(&narad, &[], batch(-1, &[delayed, plain(b"now")])).await.is(202);

    let list = consume(&narad, "max=10&wait=10s").await;

    let rest = &mut &*list;
    assert_eq!(take(rest, 17), b"NRM1\0\0\0\x01\xff\xff\xff\xff\xff\xff\xff\xff\0");
    let [partition, offset, _time, deliveries, length] = [4, 8, 8, 4, 4].map(|bytes| number(rest, bytes));
    let handle = str::from_utf8(take(rest, length as usize)).unwrap();
    assert_eq!((partition, offset, deliveries, *rest), (0, 1, 1, &*plain(b"now")));
    narad.post(&format!("/v1/topics/t/ack?receipt_handle={handle}"), "").await.is(204);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_batch_stores_nothing() {
    let narad = broker_with(json!({"schema": {"type": "integer"}})).await;
    let after_good = |message: Vec<u8>| batch(-1, &[plain(b"1"), message]);

    for (body, status, says) in [
        (after_good(plain(b"\"text\"")), 400, "message 1: payload: not what version 1 of the schema"),
        (after_good(plain(b"")), 400, "message 1: payload: a message has at least one byte"),
        (after_good(plain(&vec![b'1'; (1 << 20) + 1])), 413, "message 1: "),
        (after_good([&[4, 0, 0, 0, 1][..], &sized(b"2")].concat()), 400, "message 1: partition"),
        (after_good(b"\0\x7f\0\0\0".into()), 400, "message 1: payload: its length is 2130706432"),
        (batch(-1, &[]), 400, "messages: 1 to 1000, not 0"),
    ] {
        let error = produce(&narad, &[], body).await.error(status);
        assert!(error.starts_with(says), "{error}");
    }
    let untyped = narad.post(BATCH, batch(-1, &[plain(b"1")])).await.error(400);

    assert!(untyped.ends_with(BINARY), "{untyped}");
    let at_start = batch(0, &[[&[4, 0, 0, 0, 0][..], &sized(b"2")].concat()]);
    assert_eq!(produce(&narad, &[], at_start.clone()).await.is(200).json()["next_offset"], 1);
    produce(&narad, &[], at_start).await.is(409);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idempotency_keys_traces_and_compression_apply() {
    let narad = broker_with(json!({})).await;
    let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let headers = [("idempotency-key", "k"), ("traceparent", parent), ("content-encoding", "zstd")];
    let compressed = |payload: &[u8]| zstd::encode_all(&*batch(-1, &[plain(payload)]), 1).unwrap();

    produce(&narad, &headers, compressed(b"once")).await.is(202);
    produce(&narad, &headers, compressed(b"once")).await.is(202);
    produce(&narad, &headers, compressed(b"other")).await.error(422);
    produce(&narad, &[], batch(-1, &[plain(b"end")])).await.is(202);

    let messages = stored(&narad, 2).await;
    assert_eq!([&messages[0]["payload"], &messages[1]["payload"]], ["once", "end"]);
    assert_eq!(messages[0]["headers"]["traceparent"], parent);
    narad.stop().await;
}
