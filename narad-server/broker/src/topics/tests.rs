//! A request goes on with the topic that it has looked up, while another request changes it.

use serde_json::{Value, from_value, json};

use crate::{Consume, Message, NewTopic, PartitionId, Session, TableChange, Topic, TopicEdit, tests::start};

async fn create(session: &Session, settings: Value) -> Topic {
    let new =
        NewTopic { name: "t".to_owned(), settings: from_value(settings).unwrap(), ..NewTopic::default() };
    session.create_topic(new).await.unwrap()
}

fn edit(settings: Value) -> TopicEdit {
    TopicEdit { settings: from_value(settings).unwrap(), ..TopicEdit::default() }
}

#[tokio::test]
async fn a_request_from_before_a_change_opens_logs_with_the_new_settings() {
    let (broker, session) = start().await;
    let topic = create(&session, json!({"partitions": 1, "codec": "none"})).await;
    let before = broker.0.topics.get("t").await.unwrap();
    session.update_topic(&topic, edit(json!({"codec": "zstd"}))).await.unwrap();

    broker.0.shards.home.end(&before.hosted, PartitionId(0)).await.unwrap();

    let zeros = Message { payload: vec![0; 100_000].into(), ..Message::default() };
    session.producer("t").unwrap().append(PartitionId(0), vec![zeros]).await.unwrap();
    let bytes = session.describe("t", None, None).await.unwrap().partitions.remove(0).stats.unwrap().bytes;
    assert!((1..1000).contains(&bytes), "{bytes} bytes are not compressed");
}

#[tokio::test]
async fn a_request_for_a_deleted_topic_leaves_its_successor_alone() {
    let (broker, session) = start().await;
    let old = create(&session, json!({"partitions": 1})).await;
    let before = broker.0.topics.get("t").await.unwrap();
    // As a shard sees a delete whose call it has missed.
    broker.0.shards.meta.delete_topic("t", old.id).await.unwrap();
    create(&session, json!({"partitions": 1})).await;
    let message = Message { payload: "x".into(), ..Message::default() };
    session.producer("t").unwrap().append(PartitionId(0), vec![message]).await.unwrap();

    broker.0.shards.home.end(&before.hosted, PartitionId(0)).await.unwrap_err();

    let leased = session.consumer("t").unwrap().consume(Consume { max: 1, ..Consume::default() }).await;
    assert_eq!(leased.unwrap().len(), 1);
}

#[tokio::test]
async fn a_shard_pins_a_message_whose_sender_has_missed_the_compaction_policy() {
    let (broker, session) = start().await;
    let topic = create(&session, json!({"partitions": 2})).await;
    let before = broker.0.topics.get("t").await.unwrap();
    let mut table = TableChange::default();
    table.set_compaction(Some(&json!("latest")));
    session.update_table(&topic, table, TopicEdit::default()).await.unwrap();
    let now = broker.0.topics.get("t").await.unwrap();
    let sent = before.hosted.staged(PartitionId(0), "k".into(), "x".into(), Default::default()).unwrap();
    assert!(!sent.pinned);

    let shard = &broker.0.shards.home;
    let received = shard.unpack(&now.hosted, shard.pack(vec![sent])).unwrap();

    assert!(received[0].pinned);
}
