//! A queue inside a program: one call opens it, and one closes it.

use std::{sync::Arc, time::Duration};

use futures_util::future::{join_all, try_join_all};
use narad_core::{internal::testkit::seed, testkit::SimDisk};
use narad_server::{
    broker::{BrokerError, Consume, Delivery, Message, Settle},
    config::Config,
    serve::{Builder, Embedded, ServeError},
};

use crate::broker::simulated::PATIENCE;

async fn put(queue: &Embedded, payload: &'static str) {
    let message = Message { key: "one partition".into(), payload: payload.into(), ..Message::default() };
    queue.session().producer("jobs").unwrap().produce(message).await.unwrap();
}

async fn take(queue: &Embedded) -> Delivery {
    let request = Consume { wait: PATIENCE, ..Consume::default() };
    queue.session().consumer("jobs").unwrap().consume(request).await.unwrap().remove(0)
}

async fn open_on(disk: &SimDisk, config: Config) -> Result<Embedded, ServeError> {
    Builder::new().unwrap().runtime(|runtime| runtime.disk = Arc::new(disk.process())).open(config).await
}

fn config() -> Config {
    let mut config = Config::default();
    config.storage.data_dir = "/data".into();
    config
}

#[tokio::test]
async fn a_close_keeps_acks_and_releases_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    let queue = Embedded::open(dir.path().join("new")).await.unwrap();
    let (topic, session) = (queue.ensure_topic("jobs").await.unwrap(), queue.session().clone());
    put(&queue, "done").await;
    put(&queue, "left").await;
    session.consumer("jobs").unwrap().settle(take(&queue).await.receipt, Settle::Ack).await.unwrap();

    let second = Embedded::open(dir.path().join("new")).await.unwrap_err();
    queue.close().await.unwrap();
    let queue = Embedded::open(dir.path().join("new")).await.unwrap();

    assert!(matches!(second, ServeError::Open(BrokerError::Storage(narad_core::Error::Locked { .. }))));
    assert_eq!(queue.ensure_topic("jobs").await.unwrap().id, topic.id);
    assert_eq!(take(&queue).await.record.payload, "left");
    let late = Message { payload: "late".into(), ..Message::default() };
    session.producer("jobs").unwrap().produce(late).await.unwrap_err();
    queue.close().await.unwrap();
}

#[tokio::test]
async fn a_message_survives_a_power_loss_without_a_close() {
    let disk = SimDisk::new(seed());
    let lost = open_on(&disk, config()).await.unwrap();
    lost.ensure_topic("jobs").await.unwrap();
    put(&lost, "kept").await;

    disk.power_loss();
    let queue = open_on(&disk, config()).await.unwrap();

    assert_eq!(take(&queue).await.record.payload, "kept");
    queue.close().await.unwrap();
    _ = lost.broker().close(Duration::ZERO).await;
}

#[tokio::test]
async fn tasks_ensure_a_topic_together_and_have_no_limit_in_flight() {
    let mut config = config();
    config.http.max_produce_in_flight_per_identity = 1;
    config.http.max_consume_in_flight_per_identity = 1;
    let queue = open_on(&SimDisk::new(seed()), config).await.unwrap();

    let topics = try_join_all([queue.ensure_topic("jobs"), queue.ensure_topic("jobs")]).await.unwrap();
    tokio::join!(join_all([take(&queue), take(&queue)]), join_all([put(&queue, "a"), put(&queue, "b")]));

    assert_eq!(topics[0].id, topics[1].id);
    assert!(matches!(queue.ensure_topic("no name").await, Err(BrokerError::TopicName(_))));
    queue.close().await.unwrap();
}

#[tokio::test]
async fn what_needs_a_server_is_refused_by_name() {
    let disk = SimDisk::new(seed());
    let refusal = async |change: fn(&mut Config)| {
        let mut config = config();
        change(&mut config);
        open_on(&disk, config).await.unwrap_err().to_string()
    };

    assert!(refusal(|config| config.bucket.url = Some("none://".into())).await.contains("bucket.url"));
    assert!(refusal(|config| config.cluster.etcd = Some("none://".into())).await.contains("cluster.etcd"));
    assert!(refusal(|config| config.storage.data_dir = "".into()).await.contains("storage.data_dir"));
    disk.plant("/data/BUCKET", "a copy");
    assert!(refusal(|_| ()).await.contains("start with --bucket"));
}
