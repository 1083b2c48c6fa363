//! A change whose last sync fails is in the metadata all the same. The broker must act on it.

use narad_core::{
    disk::Disk,
    internal::testkit::{CallKind, Failure, Fault},
};
use narad_server::broker::{BrokerError, GroupStart};
use serde_json::json;

use crate::broker::simulated::{Simulated, message, until};

fn last_sync() -> Fault {
    Fault::fail(CallKind::SyncData, Failure::Io).named("meta.redb").at(2)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_the_deleted_topic_go() {
    let narad = Simulated::start().await;
    let topic = narad.create("t", json!({})).await;
    narad.put("t", message("old")).await;

    narad.disk.inject(last_sync().onwards());
    narad.session.delete_topic(&topic).await.unwrap_err();
    narad.disk.clear_faults();

    until(async || narad.disk.metadata("/data/topics/t".as_ref()).is_err()).await;
    assert!(matches!(narad.session.topic("t").await, Err(BrokerError::NoTopic(_))));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deleted_group_is_created_anew() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    let consumer = narad.consumer("t", "");
    consumer.create_group("g", GroupStart::Latest).await.unwrap();

    narad.disk.inject(last_sync());
    consumer.delete_group("g").await.unwrap_err();

    let (_, is_new) = consumer.create_group("g", GroupStart::Latest).await.unwrap();
    assert!(is_new);
    narad.stop().await;
}
