//! `POST /v1/apply`: topics, groups and queues from a file.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    http_support::{Narad, answer},
    secured::Secured,
};

/// Each topic names one that comes later.
const FILE: &str = r#"
[topics.archive]
parent = "orders"
fanout_delay = "10m"
retention = "forever"

[topics.orders]
partitions = 2
retention = "2d"
visibility_timeout = "1m"
codec = { name = "zstd", level = 3 }
dead_letter = "dead"
max_deliveries = 5
max_bytes = "1GiB"
durability = "local"
schema = '{"type": "object"}'
groups.billing = { start = "earliest" }
groups.mail = { start = 2026-01-31T09:00:00Z }

[topics.dead]
retention = { name = "size", max = "1MiB" }
compaction = "tombstones"
"#;

/// Applies a file, and returns each change as a line.
async fn apply(narad: &Narad, query: &str, file: impl Into<reqwest::Body>) -> Vec<String> {
    let applied = narad.post(&format!("/v1/apply{query}"), file).await.is(200).json();
    let line = |change: &Value| {
        let words = ["action", "kind", "name"].map(|key| change[key].as_str().unwrap()).join(" ");
        let settings = change["settings"].as_array().into_iter().flatten();
        settings.fold(words, |line, one| {
            format!("{line}, {} {} {}", one["key"].as_str().unwrap(), one["from"], one["to"])
        })
    };
    applied["changes"].as_array().unwrap().iter().map(line).collect()
}

async fn topics(narad: &Narad) -> Value {
    narad.get("/v1/topics").await.json()["topics"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_shown_made_and_repeated() {
    let narad = Narad::start().await;

    let shown = apply(&narad, "?dry_run=true", FILE).await;
    assert_eq!(topics(&narad).await, json!([]));
    let made = apply(&narad, "", FILE).await;

    assert_eq!(made, shown);
    assert_eq!(
        made,
        [
            "create topic dead",
            "create topic orders",
            "create group billing",
            "create group mail",
            "create topic archive"
        ]
    );
    let orders = narad.get("/v1/topics/orders").await.json();
    assert_eq!(
        [&orders["retention_ms"], &orders["max_bytes"], &orders["schema_version"]],
        [172_800_000, 1 << 30, 1]
    );
    assert_eq!(narad.get("/v1/topics/archive").await.json()["fanout_delay_ms"], 600_000);
    assert_eq!(
        narad.get("/v1/topics/orders/groups").await.json()["groups"][1]["start"],
        1_769_850_000_000_u64
    );
    let windows = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for file in [FILE.into(), windows.into_bytes(), utf16, Vec::new()] {
        assert_eq!(apply(&narad, "", file).await, [""; 0]);
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_what_a_file_names_is_changed() {
    let narad = Narad::start().await;
    apply(&narad, "", FILE).await;
    narad.create("copy").await;
    let file = "[topics.orders]\npartitions = 4\nmax_deliveries = 5\nretention = '3d'\nschema = 'true'\n\
        [topics.dead]\ncompaction = 'none'\n[topics.copy]\nparent = 'orders'";

    let made = apply(&narad, "", file).await;

    let orders = "change topic orders, partitions 2 4, retention_ms 172800000 259200000, schema 1 2";
    let others =
        [r#"change topic dead, compaction "tombstones" null"#, r#"change topic copy, parent null "orders""#];
    assert_eq!(made, [orders, others[0], others[1]]);
    assert_eq!(apply(&narad, "", file).await, [""; 0]);
    let orders = narad.get("/v1/topics/orders").await.json();
    assert_eq!([&orders["dead_letter"], &orders["children"]], [&json!("dead"), &json!(["archive", "copy"])]);
    let fewer = narad.post("/v1/apply", "topics.orders.partitions = 1").await.is(200).json();
    let left = ["line 1: topic orders: partitions stays 4; the file has 1"];
    assert_eq!(fewer, json!({"dry_run": false, "changes": [], "left": left}));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_names_its_line_before_anything_changes() {
    let narad = Narad::start().await;
    apply(&narad, "", FILE).await;
    let before = topics(&narad).await;
    let mut mistakes = vec![
        ("[topics.a]\npartitions 3", 3, "key"),
        ("[topic.a]", 2, "topic: unknown key"),
        ("[[queues]]\nname = 'a'", 2, "write each as [queues.NAME]"),
        ("[topics.a]\npartition = 3", 3, "partition: unknown key"),
        ("[topics.a.b]", 2, "needs quotes"),
        ("[topics.'a b']", 2, "cannot be a topic"),
        ("[topics.a]\npartitions = -1", 3, "partitions"),
        ("[topics.a]\npartitions = '3'", 3, "partitions"),
        ("[topics.a]\npartitions = 99999999999999999999", 3, "out of range"),
        ("[topics.a]\nretention = 7", 3, "a duration"),
        ("[topics.a]\nretention = '1s'", 3, "retention: "),
        ("[topics.a]\ncodec = 'zip'", 3, "zip"),
        ("[topics.a]\ncompaction = 'newest'", 3, "newest"),
        ("[topics.a]\nschema = '{'", 3, "schema"),
        ("[topics.a]\ndurability = 'shared'", 3, "bucket"),
        ("[topics.a]\nmax_deliveries = 3", 3, "no dead_letter"),
        ("[topics.a.groups.g]\nstart = 'first'", 3, "neither earliest nor latest"),
        ("[topics.a.groups.g]\nstart = 2026", 3, "a time in 1970"),
        ("[topics.a.groups.'g h']", 2, "not a name"),
        ("[topics.a]\npartitions = 1\npartitions = 2", 4, "duplicate"),
        ("[topics.first]", 2, "duplicate"),
        ("[queues.FIRST]", 2, "line 1 has declared first already"),
        ("[topics.ORDERS]", 2, "letter case"),
        ("[topics.a]\ndead_letter = 'nowhere'", 3, "there is no topic nowhere"),
        ("[topics.a]\ndead_letter = 'b'\n[topics.b]\ndead_letter = 'a'", 5, "leads back"),
        ("[topics.a]\ndead_letter = 'b'\n[topics.b]\ncompaction = 'latest'", 3, "replace each other"),
        ("[topics.a]\ndead_letter = 'orders'\n[topics.dead]\ndead_letter = 'a'", 5, "circle"),
        ("[topics.a]\nparent = 'archive'", 3, "cannot have children"),
        ("[topics.a]\nparent = 'first'\nfanout_delay = '30d'", 3, "needs them for"),
        ("[topics.orders]\nvisibility_timeout = '5s'", 3, "fixed"),
        ("[topics.orders]\nordered = true", 3, "fixed"),
        ("[topics.orders]\nretention = '1h'", 3, "needs them for"),
        ("[topics.orders]\nschema = 'false'", 3, "incompatible"),
        ("[topics.archive]\nparent = 'orders'\nfanout_delay = '1m'", 4, "fixed"),
    ];
    if cfg!(feature = "sqs") {
        mistakes.extend([
            ("[queues.q]\nVisibilityTimeOut = 5", 3, "Unknown Attribute"),
            ("[queues.q]\nDelaySeconds = 901", 3, "DelaySeconds"),
            ("[queues.q]\nFifoQueue = true", 2, ".fifo"),
            ("[queues.q]\ndead_letter = 'first'", 3, "needs max_deliveries"),
            ("[queues.'q.fifo']\ndead_letter = 'first'\nmax_deliveries = 1", 3, "same type"),
        ]);
    }

    for (mistake, line, cause) in mistakes {
        let answer = narad.post("/v1/apply", format!("[topics.first]\n{mistake}\n")).await;

        let error = answer.json()["error"].as_str().unwrap_or_default().to_owned();
        assert!(
            answer.status.is_client_error()
                && error.starts_with(&format!("line {line}: "))
                && error.contains(cause),
            "{mistake}: {}",
            answer.text
        );
        assert_eq!(topics(&narad).await, before, "{mistake}");
    }
    narad.post("/v1/apply?dry=true", "[topics.first]").await.error(400);
    narad.stop().await;
}

#[cfg(feature = "sqs")]
#[tokio::test(flavor = "multi_thread")]
async fn queues_get_their_attributes_and_tags() {
    let narad = Narad::start().await;
    let file = r#"
        [queues."jobs.fifo"]
        VisibilityTimeout = 60
        ContentBasedDeduplication = true
        MessageRetentionPeriod = "3600"
        dead_letter = "dead.fifo"
        max_deliveries = 3
        tags.team = "a"
        [queues."dead.fifo"]
        FifoQueue = true
        [queues.plain]
        FifoQueue = false
    "#;
    let changed = file.replace("= 60", "= 90").replace("\"a\"", "\"b\"");

    assert_eq!(
        apply(&narad, "", file).await,
        ["create queue dead.fifo", "create queue jobs.fifo", "create queue plain"]
    );
    assert_eq!(apply(&narad, "", file).await, [""; 0]);
    assert_eq!(
        apply(&narad, "", changed.clone()).await,
        [r#"change queue jobs.fifo, VisibilityTimeout "60" "90", tags.team "a" "b""#]
    );
    assert_eq!(apply(&narad, "", changed).await, [""; 0]);

    let jobs = narad.get("/v1/topics/jobs.fifo").await.json();
    assert_eq!(
        json!([jobs["ordered"], jobs["partitions"], jobs["dead_letter"], jobs["max_deliveries"]]),
        json!([true, 1, "dead.fifo", 3])
    );
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_grant_or_a_limit_is_found_before_anything_changes() {
    let narad = Secured::start().await;
    narad.user("ann", "ann's own", json!([{"action": "create", "patterns": ["a*"]}])).await;
    narad.root(Method::PATCH, "/v1/users/ann/limits", &json!({"max_topics": 2})).await.is(200);
    narad.root(Method::POST, "/v1/topics", &json!({"name": "alien"})).await.is(201);
    let send = async |rest: &str| {
        let request =
            narad.request(Method::POST, "/v1/apply", &Value::Null).basic_auth("ann", Some("ann's own"));
        answer(request.body(format!("[topics.a]\n{rest}"))).await
    };

    for (rest, cause) in [
        ("[topics.b]", "create"),
        ("groups.g = {}", "consume"),
        ("[topics.alien]\npartitions = 9", "another user"),
        ("[topics.a2]\n[topics.a3]", "max_topics"),
    ] {
        let error = send(rest).await.error(403);
        assert!(error.starts_with("line ") && error.contains(cause), "{rest}: {error}");
        narad.root(Method::GET, "/v1/topics/a", &Value::Null).await.error(404);
    }

    send("[topics.alien]").await.is(200);
    assert_eq!(narad.root(Method::GET, "/v1/topics/a", &Value::Null).await.json()["owner"], "ann");
    narad.stop().await;
}
