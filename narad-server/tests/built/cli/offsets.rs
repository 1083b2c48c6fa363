//! `narad pub --expected-offset` and `narad topic trim`, and `narad log` on a log that was trimmed and compacted.

use std::sync::Arc;

use narad_compaction::ByKey;
use narad_core::{
    format::Batch,
    log::{Log, LogOptions},
    runtime::{Runtime, RuntimeOptions},
};
use serde_json::json;
use test_support::http_support::Narad;

use super::stub::{Answer, Stub, narad};

#[tokio::test(flavor = "multi_thread")]
async fn pub_stores_only_at_the_expected_offset_and_trim_deletes_below_one() {
    let broker = Narad::start().await;
    broker.create("t").await;
    let address = broker.server.addr().to_string();
    let run = async |line: &str| narad(&address, &Vec::from_iter(line.split(' ')), b"").await;

    assert_eq!(
        run("pub t a --partition 1 --expected-offset 0").await.text(),
        "accepted at offset 0, 1 byte\n"
    );
    assert_eq!(run("--json pub t b -k k --partition 1 --expected-offset 1").await.objects()[0]["offset"], 1);
    let refused = run("pub t c --partition 1 --expected-offset 1").await;
    assert!(refused.status != 0 && refused.stderr.contains("continues at offset 2"), "{refused:?}");
    assert!(run("pub t c --expected-offset 2").await.stderr.contains("--partition"));

    assert_eq!(
        run("topic trim t --partition 1 --before 1").await.text(),
        "partition 1 of t begins at offset 1\n"
    );
    let again = run("--json topic trim t --partition 1 --before 0").await;
    assert_eq!(again.objects(), [json!({"topic": "t", "partition": 1, "oldest_offset": 1})]);
    let left = broker.get("/v1/topics/t/consume").await.json();
    assert_eq!([&left["key"], &left["payload"]], ["k", "b"]);
    assert_eq!(run("topic edit t --compaction tombstones").await.status, 0);
    assert_eq!(run("pub t --tombstone -k k --partition 1 --expected-offset 2").await.status, 0);
    assert_eq!(broker.get("/v1/topics/t/consume").await.json()["payload_type"], "null");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pub_says_that_a_conflict_may_be_with_its_own_lost_attempt() {
    let stub = Stub::start(|_| Answer::body(409, r#"{"error":"taken","next_offset":8}"#)).await;
    stub.script("produce", [Answer::status(504)]);

    let ran = stub.narad(&["pub", "t", "a", "--partition", "0", "--expected-offset", "7"], b"").await;

    assert!(
        ran.status != 0 && ran.stderr.contains("an earlier attempt may have been carried out"),
        "{ran:?}"
    );
    assert!(
        stub.asked().iter().all(|asked| asked.is_batch() && asked.body[8..16] == 7_i64.to_be_bytes()[..])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_48_dump_shows_removed_offsets_and_verify_accepts_them() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = LogOptions::new("t", Arc::new(narad_codecs::None));
    options.compaction = Some(Arc::new(ByKey::latest()));
    let log = Log::open(&Runtime::new(RuntimeOptions::default()), dir.path(), options).unwrap();
    for key in ["trimmed", "a", "b", "b", "b"] {
        log.commit(Batch::of(key.as_bytes(), b"value")).unwrap();
    }
    log.compact_all().unwrap();
    log.trim(1.into()).unwrap();
    log.close().unwrap();
    let path = dir.path().to_str().unwrap();

    let dumped = narad("", &["log", "dump", path], b"").await.objects();
    let verified = narad("", &["--json", "log", "verify", path], b"").await;

    assert_eq!(dumped.len(), 4, "{dumped:?}");
    assert_eq!([&dumped[0]["offset"], &dumped[2]["offset"], &dumped[3]["next_offset"]], [1, 4, 5]);
    assert_eq!(dumped[1], json!({"from": 2, "to": 3, "removed": true}));
    let found = &verified.objects()[0];
    assert_eq!(verified.status, 0, "{found}");
    assert_eq!([&found["records"], &found["removed"], &found["gaps"]], [2, 2, 0]);
}
