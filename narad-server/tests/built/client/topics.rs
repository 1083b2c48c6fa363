//! The client creates, reads, changes and deletes topics.

use std::time::Duration;

use narad_client::{Client, ErrorKind, Topic, TopicSettings};

use super::broker_with;
use crate::proxy::{Proxy, Step::LoseAnswer};

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_created_changed_listed_and_deleted() {
    let (_broker, client) =
        broker_with(|topic| topic.ordered(true).dead_letter("dead").max_deliveries(3)).await;
    let none = TopicSettings::new;

    assert_eq!(client.create_topic("t", none()).await.unwrap_err().kind(), ErrorKind::Conflict);
    assert_eq!(client.ensure_topic("T", none()).await.unwrap_err().kind(), ErrorKind::Conflict);
    assert_eq!(client.create_topic("a b", none()).await.unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(client.ensure_topic("t", none().partitions(9)).await.unwrap().partitions(), 1);
    client.change_topic("t", none().retention(Duration::from_secs(7200))).await.unwrap();
    let topic = client.topic("t").await.unwrap();
    assert_eq!(topic.get("retention_ms").unwrap(), 7_200_000);
    assert_eq!((topic.get("ordered"), topic.get("max_deliveries")), (Some(true.into()), Some(3.into())));
    client.delete_topic("t").await.unwrap();
    assert!(client.topics().await.unwrap().iter().map(Topic::name).eq(["dead"]));
    assert_eq!(client.topic("t").await.unwrap_err().kind(), ErrorKind::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_ensure_topic_is_repeated_after_a_lost_answer() {
    let (broker, _) = broker_with(|topic| topic).await;
    let proxy = Proxy::start(broker.url("")).await;
    proxy.script("topics", [LoseAnswer, LoseAnswer]);

    let created = proxy.client().create_topic("a", TopicSettings::new()).await;
    let ensured = proxy.client().ensure_topic("b", TopicSettings::new()).await;

    assert_eq!(created.unwrap_err().kind(), ErrorKind::OutcomeUnknown);
    assert_eq!(ensured.unwrap().name(), "b");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_address_or_file_is_named() {
    let address = Client::new("ftp://127.0.0.1").unwrap_err();
    let file = Client::builder("https://127.0.0.1:1").ca_file("missing.pem").build().unwrap_err();
    let plain = Client::builder("127.0.0.1:1").ca_file("ca.pem").build().unwrap_err();

    assert!(plain.kind() == ErrorKind::Invalid && plain.to_string().contains("https://"), "{plain}");
    assert!(address.kind() == ErrorKind::Invalid && address.to_string().contains("ftp://"), "{address}");
    assert!(file.kind() == ErrorKind::Invalid && file.to_string().contains("missing.pem"), "{file}");
}
