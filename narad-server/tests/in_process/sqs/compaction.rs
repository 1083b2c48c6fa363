//! Queues whose topic is compacted. The message group is the key.

use narad_server::broker::{Message, TableChange, Topic, TopicEdit};
use serde_json::json;

use crate::sqs::support::{Bed, bodies};

/// Creates a queue with the policy `latest`.
async fn compacted(bed: &Bed, queue: &str) -> Topic {
    bed.create(queue, json!({})).await;
    let mut table = TableChange::default();
    table.set_compaction(Some(&"latest".into()));
    let topic = bed.session.topic(queue).await.unwrap();
    bed.session.update_table(&topic, table, TopicEdit::default()).await.unwrap()
}

async fn send(bed: &Bed, queue: &str, body: &str) {
    let mut message = json!({ "MessageBody": body, "MessageGroupId": "a" });
    if queue.ends_with(".fifo") {
        message["MessageDeduplicationId"] = body.into();
    }
    bed.at(queue, "SendMessage", message).await.unwrap();
}

#[tokio::test]
async fn cp_42_a_removed_message_can_be_deleted_and_is_never_received_again() {
    for queue in ["q", "q.fifo"] {
        let bed = Bed::start().await;
        let topic = compacted(&bed, queue).await;
        for body in ["1", "2", "3"] {
            send(&bed, queue, body).await;
        }
        let received = bed.receive(queue).await;
        for body in ["4", "5"] {
            send(&bed, queue, body).await;
        }

        bed.session.compact(&topic).await.unwrap();
        bed.delete(queue, &received[0]).await.unwrap();
        bed.pass(31);

        let last = bed.receive(queue).await;
        assert_eq!(bodies(&last), ["5"]);
        bed.delete(queue, &received[1]).await.unwrap();
        bed.delete(queue, &last[0]).await.unwrap();
        assert_eq!(bed.counts(queue).await, [0, 0, 0]);
    }
}

#[tokio::test]
async fn cp_40_a_tombstone_has_an_empty_body_and_a_send_needs_a_group() {
    let bed = Bed::start().await;
    compacted(&bed, "q").await;
    let refused = bed.at("q", "SendMessage", json!({ "MessageBody": "x" })).await.unwrap_err();
    assert!(format!("{refused:?}").contains("latest message of each key"), "{refused:?}");

    let message = Message { key: "a".into(), is_tombstone: true, ..Message::default() };
    bed.session.producer("q").unwrap().produce(message).await.unwrap();

    let received = bed.receive_with("q", json!({ "WaitTimeSeconds": 20 })).await;
    assert_eq!(bodies(&received), [""]);
    bed.delete("q", &received[0]).await.unwrap();
}
