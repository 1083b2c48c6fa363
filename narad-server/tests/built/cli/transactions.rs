//! What the command line and the client show of a topic with transactions.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use narad_client::Replay;
use narad_server::{
    broker::{NewRecord, NewUser, Outcome, PartitionId, RecordBatch, Sequence, TableChange, Transaction},
    security::Caller,
};
use serde_json::json;
use test_support::http_support::Narad;
use tokio::time::{sleep, timeout};

use super::{groups::narad, stub};
use crate::proxy::Proxy;

/// The producer whose transaction stays open.
const OPEN: u64 = 3;

fn transaction(producer: u64) -> Transaction {
    Transaction::new("a coordinator", producer, 0, 1)
}

async fn end(broker: &Narad, producer: u64, outcome: Outcome) {
    let session = broker.server.broker().session(Caller::anybody());
    let id = session.topic("t").await.unwrap().id;
    session.end_transaction("t", id, PartitionId(0), &transaction(producer), outcome).await.unwrap();
}

/// Starts a broker whose topic `t` has an aborted, a committed and an open transaction, and then the message `behind`.
async fn start() -> Narad {
    let broker = Narad::start().await;
    narad(&broker, "topic add t --partitions 1").await;
    let session = broker.server.broker().session(Caller::anybody());
    for (producer, outcome) in [(1, Some(Outcome::Abort)), (2, Some(Outcome::Commit)), (OPEN, None)] {
        let mut batch = RecordBatch::new(
            PartitionId(0),
            vec![NewRecord::new(None, Some(format!("of {producer}").into()))],
        );
        batch.sequence = Some(Sequence::new(producer, 0, 0));
        batch.transaction = Some(transaction(producer));
        session.appender().unwrap().begin("t", batch).await.unwrap().stored().await.unwrap();
        if let Some(outcome) = outcome {
            end(&broker, producer, outcome).await;
        }
    }
    broker.post("/v1/topics/t/produce", "behind").await.is(202);
    broker
}

/// Stores the message `newest`. Returns a time after all other messages, and before that one.
async fn produce_newest(broker: &Narad) -> SystemTime {
    // Commit times are whole milliseconds.
    sleep(Duration::from_millis(5)).await;
    let between = SystemTime::now();
    sleep(Duration::from_millis(5)).await;
    broker.post("/v1/topics/t/produce", "newest").await.is(202);
    between
}

/// Ends the open transaction once a replay through `proxy` keeps asking for it.
async fn end_when_awaited(broker: &Narad, proxy: &Proxy, outcome: Outcome) {
    let awaited = async {
        while proxy.asked("topics/t?partition=0").len() < 2 {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(60), awaited).await.expect("no replay waits for the transaction");
    end(broker, OPEN, outcome).await;
}

/// Returns each payload on a line, as the command does.
async fn lines(mut replay: Replay) -> String {
    let mut lines = String::new();
    while let Some(message) = replay.next().await.unwrap() {
        lines.push_str(str::from_utf8(&message.payload).unwrap());
        lines.push('\n');
    }
    lines
}

#[tokio::test(flavor = "multi_thread")]
async fn tx_18_the_info_names_the_transaction_that_holds_the_readers() {
    let broker = start().await;

    let info = narad(&broker, "topic info t").await.text();

    assert!(
        info.contains("partition 0: readers wait at offset 4 for a transaction of producer 3, open since 2"),
        "{info}"
    );
    assert_eq!(
        broker.get("/v1/topics/t").await.json()["partition_stats"][0]["open_transaction"]["stable_offset"],
        4
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tx_18_an_open_transaction_is_listed_for_those_who_may_see_its_topic_until_it_ends() {
    let broker = start().await;
    let root = broker.server.broker().session(Caller::anybody());
    let user = NewUser {
        name: "stranger".to_owned(),
        password: "a password".into(),
        grants: Vec::new(),
        limits: Default::default(),
    };
    let stranger = Caller::user(root.create_user(user).await.unwrap().into());

    let mut listed = broker.get("/v1/transactions").await.is(200).json();
    let of_stranger = broker.server.broker().session(stranger).open_transactions().await;
    end(&broker, OPEN, Outcome::Commit).await;
    let after = broker.get("/v1/transactions").await.is(200).json();

    let age_ms = listed["transactions"][0].as_object_mut().unwrap().remove("age_ms").unwrap();
    assert!(age_ms.as_u64().unwrap() < 3_600_000, "{age_ms}");
    assert_eq!(
        listed,
        json!({"transactions": [{"topic": "t", "partition": 0, "offset": 4, "producer": "3"}]})
    );
    assert!(of_stranger.is_empty(), "{of_stranger:?}");
    assert_eq!(after, json!({"transactions": []}));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dry_run_of_a_purge_names_an_open_transaction() {
    let broker = start().await;

    let open = narad(&broker, "topic purge t --dry-run").await.stderr;
    end(&broker, OPEN, Outcome::Commit).await;
    let ended = narad(&broker, "topic purge t --dry-run").await.stderr;

    assert!(open.contains("partition 0: a transaction is open"), "{open}");
    assert_eq!(ended, "");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tx_27_the_command_that_readyz_names_ends_a_transaction_with_an_unknown_outcome() {
    let broker = start().await;
    let command = "topic end-transaction t --partition 0 --offset 4 --outcome commit";
    let is_named = async {
        while !broker.get("/readyz").await.json().to_string().contains(command) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(60), is_named).await.expect("/readyz does not name the transaction");

    let ended = narad(&broker, command).await.text();

    assert_eq!(ended, "committed the transaction in t/0\n");
    assert_eq!(narad(&broker, "replay t").await.ok(), "of 2\nof 3\nbehind\n");
    broker
        .post("/v1/topics/t/end-transaction", r#"{"partition":0,"offset":4,"outcome":"abort"}"#)
        .await
        .error(409);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tx_19_the_command_waits_at_an_open_transaction_below_its_end() {
    let broker = start().await;
    let proxy = Proxy::start(broker.url("")).await;

    let before_it = narad(&broker, "replay t --partition 0 --to 3").await;
    let (all, ()) = tokio::join!(
        stub::narad(&proxy.url, &["replay", "t"], b""),
        end_when_awaited(&broker, &proxy, Outcome::Commit)
    );

    assert_eq!(before_it.stderr, "");
    assert_eq!(before_it.ok(), "of 2\n");
    assert!(all.stderr.contains("partition 0: readers wait at offset 4"), "{}", all.stderr);
    assert_eq!(all.ok(), "of 2\nof 3\nbehind\n");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tx_19_the_command_finds_a_time_behind_an_open_transaction() {
    let broker = start().await;
    let proxy = Proxy::start(broker.url("")).await;
    let since = produce_newest(&broker).await.duration_since(UNIX_EPOCH).unwrap().as_millis().to_string();
    let args = ["replay", "t", "--from-time", since.as_str()];

    let (ran, ()) =
        tokio::join!(stub::narad(&proxy.url, &args, b""), end_when_awaited(&broker, &proxy, Outcome::Commit));

    assert_eq!(ran.ok(), "newest\n");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tx_19_the_client_waits_at_an_open_transaction() {
    let broker = start().await;
    let proxy = Proxy::start(broker.url("")).await;
    let replay = proxy.client().replay("t");

    let (read, ()) = tokio::join!(lines(replay), end_when_awaited(&broker, &proxy, Outcome::Abort));

    assert_eq!(read, "of 2\nbehind\n");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tx_19_the_client_finds_a_time_behind_an_open_transaction() {
    let broker = start().await;
    let proxy = Proxy::start(broker.url("")).await;
    let since = produce_newest(&broker).await;
    let replay = proxy.client().replay("t").since(since);

    let (read, ()) = tokio::join!(lines(replay), end_when_awaited(&broker, &proxy, Outcome::Commit));

    assert_eq!(read, "newest\n");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tx_25_the_command_releases_a_transactional_id() {
    let broker = Narad::start().await;
    let session = broker.server.broker().session(Caller::anybody());
    let mut claimed = TableChange::default();
    claimed.set("outcomes", Some("1".to_owned())).set("user", Some("ann".to_owned()));
    session.update_own_table("kafka-txn.shop/0", claimed).await.unwrap();

    let said = narad(&broker, "user release shop/0").await.text();

    assert_eq!(said, "released shop/0\n");
    assert_eq!(Vec::from_iter(session.own_table("kafka-txn.shop/0").await.unwrap().keys()), ["outcomes"]);
    broker.post("/v1/transactions/release", r#"{"transactional_id":"other"}"#).await.error(404);
    broker.post("/v1/transactions/release", r#"{"transactional_id":""}"#).await.error(400);
    broker.stop().await;
}
