//! A replay begins at an offset or a time, and reports what it passes over.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use narad_client::{ErrorKind, Replay, TopicSettings};
use tokio::time::timeout;

use super::{DEADLINE, broker_with, produce, stored, text, until};
use crate::proxy::{
    Proxy,
    Step::{LoseAnswer, Refuse},
};

async fn read(mut replay: Replay) -> Vec<String> {
    let mut payloads = Vec::new();
    while let Some(message) = replay.next().await.unwrap() {
        payloads.push(text(&message).to_owned());
    }
    payloads
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_begins_at_an_offset_or_a_time() {
    let (broker, client) = broker_with(|topic| topic.partitions(2)).await;
    produce(&client, &["a", "b"]).await;
    let last = stored(&client, "t").await.remove(1);
    let between = SystemTime::now() + Duration::from_millis(20);
    until(async || SystemTime::now() > between + Duration::from_millis(20)).await;
    produce(&client, &["c"]).await;
    broker.post("/v1/topics/t/produce?partition=1", "d").await.is(202);
    let proxy = Proxy::start(broker.url("")).await;
    proxy.script("consume", [Refuse(502), LoseAnswer]);
    let replay = || proxy.client().replay("t");

    assert_eq!(read(replay()).await, ["a", "b", "c", "d"]);
    assert_eq!(read(replay().partition(0).offset(1)).await, ["b", "c"]);
    assert_eq!(read(replay().partition(1).offset(1)).await, [""; 0]);
    assert_eq!(replay().partition(1).offset(9).next().await.unwrap_err().kind(), ErrorKind::Conflict);
    assert_eq!(read(replay().since(between)).await, ["c", "d"]);
    assert_eq!(read(replay().since(UNIX_EPOCH)).await, ["a", "b", "c", "d"]);
    assert!(between.duration_since(last.timestamp).unwrap() < DEADLINE);
    assert_eq!(replay().offset(1).next().await.unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(replay().partition(2).next().await.unwrap_err().kind(), ErrorKind::Invalid);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_messages_are_an_error_after_which_the_replay_goes_on() {
    let (broker, client) = broker_with(|topic| topic).await;
    produce(&client, &["a", "b", "c"]).await;
    stored(&client, "t").await;
    broker.post("/v1/topics/t/trim", r#"{"partition":0,"before":2}"#).await.is(200);
    let mut replay = client.replay("t").partition(0).offset(0);

    let error = replay.next().await.unwrap_err();

    assert_eq!(error.kind(), ErrorKind::Skipped);
    assert!(error.to_string().starts_with("partition 0, offsets 0 to 1: "), "{error}");
    assert_eq!(read(replay).await, ["c"]);
    assert_eq!(read(client.replay("t")).await, ["c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_keeps_its_end_and_begins_each_partition_with_what_is_left() {
    let (broker, client) = broker_with(|topic| topic.partitions(2)).await;
    produce(&client, &["a"]).await;
    for payload in ["deleted", "b"] {
        broker.post("/v1/topics/t/produce?partition=1", payload).await.is(202);
    }
    let mut replay = client.replay("t");
    assert_eq!(text(&replay.next().await.unwrap().unwrap()), "a");

    produce(&client, &["late"]).await;
    assert_eq!(stored(&client, "t").await.len(), 4);
    broker.post("/v1/topics/t/trim", r#"{"partition":1,"before":1}"#).await.is(200);

    assert_eq!(read(replay).await, ["b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_that_follows_waits_for_all_its_partitions_also_new_ones() {
    let (broker, client) = broker_with(|topic| topic.partitions(2)).await;
    produce(&client, &["old"]).await;
    let proxy = Proxy::start(broker.url("")).await;
    let mut all = proxy.client().replay("t").follow();
    let mut second = client.replay("t").partition(1).follow();
    let next = async |replay: &mut Replay| {
        let next = timeout(DEADLINE, replay.next()).await.unwrap();
        next.map(|message| text(&message.unwrap()).to_owned()).map_err(|error| error.kind())
    };
    let send = async |partition: u32, payload: &'static str| {
        broker.post(&format!("/v1/topics/t/produce?partition={partition}"), payload).await.is(202);
    };
    assert_eq!(next(&mut all).await.unwrap(), "old");

    let later = async {
        until(async || !proxy.asked("follow").is_empty()).await;
        send(1, "new").await;
    };
    assert_eq!(tokio::join!(next(&mut all), later).0.unwrap(), "new");
    assert_eq!(next(&mut second).await.unwrap(), "new");
    client.change_topic("t", TopicSettings::new().partitions(3)).await.unwrap();
    send(2, "added").await;
    assert_eq!(next(&mut all).await.unwrap(), "added");
    send(1, "last").await;
    assert_eq!(next(&mut second).await.unwrap(), "last");

    client.delete_topic("t").await.unwrap();
    client.create_topic("t", TopicSettings::new().partitions(3)).await.unwrap();
    assert_eq!(next(&mut all).await, Err(ErrorKind::NotFound));
}
