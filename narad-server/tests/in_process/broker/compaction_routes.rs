//! CP-43: which policies a child, its parent and a dead-letter topic may have.

use narad_server::broker::{BrokerError, ChildOf, NewTopic, TableChange, Topic, TopicEdit};
use serde_json::json;

use crate::broker::{
    compaction::tombstone,
    simulated::{Simulated, keyed},
};

async fn create_latest(bed: &Simulated, name: &str, parent: Option<&Topic>) -> Result<Topic, BrokerError> {
    let mut table = TableChange::default();
    table.set_compaction(Some(&json!("latest")));
    let parent = parent.map(|parent| ChildOf { parent: parent.clone(), delay_ms: 0 });
    let new = NewTopic { name: name.to_owned(), parent, table, ..NewTopic::default() };
    bed.session.create_topic(new).await
}

#[track_caller]
fn assert_refused(outcome: Result<Topic, BrokerError>, cause: &str) {
    let refusal = outcome.unwrap_err().to_string();
    assert!(refusal.contains(cause), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_43_a_compacted_child_needs_a_compacted_parent() {
    let bed = Simulated::start().await;
    let events = bed.create("events", json!({})).await;
    let plain = bed.create("plain", json!({})).await;
    let table = create_latest(&bed, "table", None).await.unwrap();
    bed.session.attach(&events, &plain, 0).await.unwrap();
    let cause = "needs a policy too";

    assert_refused(bed.session.attach(&events, &table, 0).await, cause);
    assert_refused(create_latest(&bed, "new", Some(&events)).await, cause);
    assert_refused(bed.set_policy(&plain, Some(json!("latest"))).await, cause);

    bed.set_policy(&events, Some(json!("tombstones"))).await.unwrap();
    bed.session.attach(&events, &table, 0).await.unwrap();
    assert_refused(bed.set_policy(&events, None).await, cause);

    bed.set_policy(&table, None).await.unwrap();
    bed.set_policy(&events, None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_43_dead_letters_never_go_where_they_would_replace_each_other() {
    let bed = Simulated::start().await;
    create_latest(&bed, "table", None).await.unwrap();
    let dead = bed.create("dead", json!({})).await;
    let sender = bed.create("t", json!({"dead_letter": "dead"})).await;
    let settings = || serde_json::from_value(json!({"dead_letter": "table"})).unwrap();
    let cause = "would replace each other";

    let new = NewTopic { name: "new".to_owned(), settings: settings(), ..NewTopic::default() };
    assert_refused(bed.session.create_topic(new).await, cause);
    let edit = TopicEdit { settings: settings(), ..TopicEdit::default() };
    assert_refused(bed.session.update_topic(&sender, edit).await, cause);
    assert_refused(bed.set_policy(&dead, Some(json!("latest"))).await, cause);
    bed.set_policy(&dead, Some(json!("tombstones"))).await.unwrap();

    bed.session.delete_topic(&dead).await.unwrap();
    assert_refused(create_latest(&bed, "dead", None).await, cause);
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_43_a_dead_tombstone_deletes_no_other_letter() {
    let bed = Simulated::start().await;
    let dead = bed.create_compacted("dead", json!("tombstones"), json!({})).await;
    bed.create("plain", json!({"dead_letter": "dead"})).await;
    bed.create_compacted("table", json!("latest"), json!({"dead_letter": "dead"})).await;
    for (topic, message) in [("plain", keyed("17", "kept")), ("table", tombstone("17"))] {
        bed.put(topic, message).await;
        bed.consumer(topic, "").reject(bed.take_one(topic, "").await.receipt, None).await.unwrap();
    }

    assert_eq!(bed.session.compact(&dead).await.unwrap().removed_records, 0);

    assert_eq!(bed.replayed("dead").await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_does_not_get_a_policy_and_more_partitions_at_once() {
    let bed = Simulated::start().await;
    let topic = bed.create("t", json!({})).await;
    let mut table = TableChange::default();
    table.set_compaction(Some(&json!("latest")));
    let settings = serde_json::from_value(json!({"partitions": 30})).unwrap();

    let outcome =
        bed.session.update_table(&topic, table, TopicEdit { settings, ..TopicEdit::default() }).await;

    assert_refused(outcome, "would not replace its old value");
}
