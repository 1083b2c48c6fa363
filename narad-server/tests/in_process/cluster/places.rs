//! The shards that a new topic gets.

use std::collections::BTreeSet;

use narad_server::broker::{NewTopic, TopicEdit};
use serde_json::{Value, from_value, json};

use crate::{
    cluster::support::{calm, start, until},
    sim_cluster::simulate,
};

fn new(name: impl ToString, settings: Value) -> NewTopic {
    NewTopic { name: name.to_string(), settings: from_value(settings).unwrap(), ..NewTopic::default() }
}

#[test]
fn cl_03_a_small_topic_lies_in_one_shard_unless_it_asks_for_more() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("b");

        let topics = [
            session.create_topic(new("small", json!({}))).await,
            session.create_topic(NewTopic { spread: Some(true), ..new("spread", json!({})) }).await,
            session.create_topic(new("large", json!({"partitions": 4}))).await,
            session
                .create_topic(NewTopic { spread: Some(false), ..new("whole", json!({"partitions": 4})) })
                .await,
            session.create_topic(new("local", json!({"durability": "local"}))).await,
        ];

        assert_eq!(topics.map(|topic| topic.unwrap().shards().len()), [1, 3, 3, 1, 3]);
    });
}

#[test]
fn cl_03_a_small_topic_stays_in_its_shard_until_it_is_spread_by_name() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let topic = session.create_topic(new("t", json!({}))).await.unwrap();
        let settings = from_value(json!({"partitions": 6})).unwrap();

        session.update_topic(&topic, TopicEdit { settings, ..TopicEdit::default() }).await.unwrap();
        session.spread(None).await.unwrap();

        let grown = session.topic("t").await.unwrap();
        assert!(session.moves().await.unwrap().is_empty() && grown.shards() == topic.shards());
        session.spread(Some("t")).await.unwrap();
        until("it lies in all shards", async || session.topic("t").await.unwrap().shards().len() == 3).await;
    });
}

#[test]
fn cl_03_small_topics_even_out_over_nodes_and_shards() {
    simulate(async {
        let mut cluster = calm();
        cluster.options.shards = 6;
        let cluster = start(cluster).await;
        let (session, owners) = (cluster.session("c"), cluster.owners());

        let mut shards = Vec::new();
        for number in 0..6 {
            shards.extend(session.create_topic(new(number, json!({}))).await.unwrap().shards());
        }

        assert_eq!(BTreeSet::from_iter(&shards).len(), 6);
        assert_eq!(BTreeSet::from_iter(shards[..3].iter().map(|&shard| owners[shard as usize])).len(), 3);
    });
}
