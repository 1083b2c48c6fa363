//! Tests of the crate narad-client against a real broker.

mod access;
mod batch_worker;
mod foreign_answers;
mod places;
mod producer;
mod replay;
mod topics;
mod trace;
mod upkeep;
mod worker;

use std::time::Duration;

use narad_client::{Client, Message, NewMessage, TopicSettings};
use test_support::http_support::Narad;

/// No test waits this long unless it fails.
const DEADLINE: Duration = Duration::from_secs(60);

/// Starts a broker with the topic `t`, which has one partition unless `settings` say otherwise.
async fn broker_with(settings: impl FnOnce(TopicSettings) -> TopicSettings) -> (Narad, Client) {
    let broker = Narad::start().await;
    broker.ready().await;
    let client = Client::new(&broker.url("")).unwrap();
    client.create_topic("dead", TopicSettings::new().partitions(1)).await.unwrap();
    client.create_topic("t", settings(TopicSettings::new().partitions(1))).await.unwrap();
    (broker, client)
}

/// Sends `payloads` to the topic `t`, in order.
async fn produce(client: &Client, payloads: &[&str]) {
    let producer = client.producer("t");
    for payload in payloads {
        producer.send(NewMessage::new(payload).partition(0)).await.unwrap();
    }
    producer.close().await.unwrap();
}

async fn stored(client: &Client, topic: &str) -> Vec<Message> {
    let mut replay = client.replay(topic);
    let mut messages = Vec::new();
    while let Some(message) = replay.next().await.unwrap() {
        messages.push(message);
    }
    messages
}

fn text(message: &Message) -> &str {
    str::from_utf8(&message.payload).unwrap()
}

fn texts(messages: &[Message]) -> Vec<&str> {
    messages.iter().map(text).collect()
}

async fn until(is_met: impl AsyncFn() -> bool) {
    let waiting = async {
        while !is_met().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(DEADLINE, waiting).await.expect("what is waited for does not come");
}
