//! A change of the metadata costs the same with many topics as with few.

use std::time::Duration;

use narad_meta::records_read;
use narad_server::broker::{GroupStart, NewUser, Session, TopicEdit};
use serde_json::{from_value, json};
use tokio::time::sleep;

use crate::{
    cluster::support::{calm, create, partition_at, produce, start},
    sim_cluster::{SimCluster, simulate},
};

/// Long enough for each follower to make its round.
const ROUND: Duration = Duration::from_secs(2);

/// Adds topics with children, groups and users, and topics that are local or deleted.
async fn add_topics(session: &Session, numbers: std::ops::Range<u32>) {
    for number in numbers {
        let parent = create(session, &format!("parent-{number}"), json!({})).await;
        let child = create(session, &format!("child-{number}"), json!({})).await;
        session.attach(&parent, &child, 0).await.unwrap();
        session.consumer(&child.name).unwrap().create_group("g", GroupStart::Earliest).await.unwrap();
        create(session, &format!("local-{number}"), json!({"durability": "local"})).await;
        session.delete_topic(&create(session, &format!("gone-{number}"), json!({})).await).await.unwrap();
    }
    sleep(ROUND).await;
}

/// Sums over all nodes.
#[derive(Debug)]
struct Cost {
    records_read: usize,
    fetched_bytes: usize,
}

/// Takes two topics through their lives, and changes a user.
async fn cost_of_changes(cluster: &SimCluster, name: &str) -> Cost {
    let session = cluster.session("b");
    let parent = session.topic("parent-0").await.unwrap();
    let before = Cost { records_read: records_read(), fetched_bytes: cluster.snares.fetched_bytes() };

    let topic = create(&session, name, json!({"dead_letter": "local-0"})).await;
    let local = create(&session, &format!("{name}-local"), json!({"durability": "local"})).await;
    let settings = from_value(json!({"max_in_flight_per_partition": 5})).unwrap();
    session.update_topic(&topic, TopicEdit { settings, ..TopicEdit::default() }).await.unwrap();
    session.attach(&parent, &topic, 0).await.unwrap();
    session.consumer(name).unwrap().create_group("g", GroupStart::Earliest).await.unwrap();
    session.set_limits("ann", from_value(json!({"max_topics": 1})).unwrap()).await.unwrap();
    sleep(ROUND).await;
    session.dead_letter_senders("local-0").await.unwrap();
    session.delete_topic(&topic).await.unwrap();
    session.delete_topic(&local).await.unwrap();
    sleep(ROUND).await;

    Cost {
        records_read: records_read() - before.records_read,
        fetched_bytes: cluster.snares.fetched_bytes() - before.fetched_bytes,
    }
}

#[test]
fn a_change_reads_and_sends_no_more_with_many_topics_than_with_few() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("b");
        let (grants, limits) = Default::default();
        let ann = NewUser { name: "ann".to_owned(), password: "secret".into(), grants, limits };
        session.create_user(ann).await.unwrap();
        add_topics(&session, 0..1).await;
        let with_few = cost_of_changes(&cluster, "one").await;

        add_topics(&session, 1..30).await;
        // Some followers read the added topics only at the next change.
        cost_of_changes(&cluster, "two").await;
        let with_many = cost_of_changes(&cluster, "six").await;

        // One look at each of the 87 added topics fails this. The counts vary by about 10 records and 100 bytes.
        assert!(with_many.records_read < with_few.records_read + 87, "{with_few:?} {with_many:?}");
        assert!(with_many.fetched_bytes < with_few.fetched_bytes * 5 / 4, "{with_few:?} {with_many:?}");
    });
}

#[test]
fn nodes_exchange_only_the_counts_that_have_changed() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "b");
        for number in 0..10 {
            create(&session, &format!("idle-{number}"), json!({})).await;
        }
        sleep(ROUND).await;
        session.activity(0).await;
        produce(&cluster.session("b"), "message", Some(partition)).await.unwrap();
        let before = cluster.snares.totals_bytes();

        let topics = session.activity(0).await.topics;

        let bytes = cluster.snares.totals_bytes() - before;
        assert!(bytes <= 1000, "{bytes} bytes");
        assert_eq!(topics.len(), 11);
        for topic in topics {
            let messages = u64::from(*topic.topic == *"t");
            assert_eq!((topic.produced, topic.lag), (messages, Some(messages)), "{}", topic.topic);
        }
    });
}
