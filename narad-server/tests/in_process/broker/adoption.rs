//! An adoption gives the whole topic, with its groups and leases. An interrupted one leaves that, or nothing.

use std::path::Path;

use narad_core::internal::testkit::{CallKind, Failure, Fault};
use narad_server::broker::{BrokerError, Consume, GivenSettings, GroupStart};
use serde_json::json;

use crate::broker::simulated::{SECOND, Simulated, hold, message, text, while_held};

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_topic_is_never_without_its_groups() {
    let narad = Simulated::start().await;
    let topic = narad.create("t", json!({})).await;
    narad.put("t", message("waits")).await;
    let (backup, _) = narad.stop().await;
    let group = json!({"name": "g", "id": 7, "start": "earliest", "offsets": [], "last_active_ms": 0});
    let record =
        json!({"settings": topic.settings, "former_codecs": [], "record_version": 2, "groups": [group]});
    backup.plant("/data/topics/t/restored.json", record.to_string());
    for sync in 1.. {
        let narad = Simulated::start().await;
        for path in backup.paths().into_iter().filter(|path| path.starts_with("/data/topics/t")) {
            narad.disk.plant(&path, backup.contents(&path).unwrap());
        }
        let failure = Fault::fail(CallKind::SyncData, Failure::Io).named("meta.redb").at(sync).onwards();
        narad.disk.inject(failure);

        let is_adopted = narad.session.adopt_topic("t", GivenSettings::default()).await.is_ok();
        narad.disk.crash_process();
        narad.disk.clear_faults();

        let narad = Simulated::start_on(narad.disk.clone(), narad.clock.clone()).await;
        if narad.session.topic("t").await.is_err() {
            narad.session.adopt_topic("t", GivenSettings::default()).await.unwrap();
        }
        let group = narad.consumer("t", "").in_group("g", GroupStart::Latest);
        let leased = group.consume(Consume { max: 1, ..Consume::default() }).await.unwrap();
        assert_eq!(leased.iter().map(text).collect::<Vec<_>>(), ["waits"], "sync {sync}");
        narad.stop().await;
        if is_adopted {
            return assert!(sync > 1, "no sync has failed");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_directory_of_a_topic_that_is_being_deleted_is_not_adopted() {
    let narad = Simulated::start().await;
    let topic = narad.create("t", json!({})).await;
    narad.put("t", message("deleted")).await;
    let (delete, adopt) =
        (narad.session.delete_topic(&topic), narad.session.adopt_topic("t", GivenSettings::default()));

    let gate = hold(&narad.disk, CallKind::Rename, "*");
    let (deleted, adopted) = tokio::join!(delete, while_held(&gate, adopt));

    deleted.unwrap();
    assert!(matches!(adopted, Err(BrokerError::NoDirectory(_))), "{adopted:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_31_the_leases_of_an_adopted_topic_run_out_before_a_consumer_comes() {
    let narad = Simulated::start().await;
    narad.create("t", json!({"visibility_timeout_ms": 30_000})).await;
    narad.put("t", message("leased")).await;
    assert_eq!(narad.take("t", "").await.len(), 1);
    let (stopped, _) = narad.stop().await;
    let narad = Simulated::start().await;
    for path in stopped.paths().into_iter().filter(|path| path.starts_with("/data/topics/t")) {
        narad.disk.plant(&path, stopped.contents(&path).unwrap());
    }

    narad.session.adopt_topic("t", GivenSettings::default()).await.unwrap();
    narad.clock.advance(31 * SECOND);

    assert_eq!(narad.drain("t", "").await, ["leased"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_topic_is_not_adopted_beside_it() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put("t", message("once")).await;
    let narad = narad.restart().await;
    for path in narad.disk.paths() {
        let Ok(below) = path.strip_prefix("/data/topics/t") else { continue };
        narad.disk.plant(Path::new("/data/topics/copy").join(below), narad.disk.contents(&path).unwrap());
    }

    let refusal = narad.session.adopt_topic("copy", GivenSettings::default()).await.unwrap_err();

    assert!(refusal.to_string().contains("a copy of topic t"), "{refusal}");
    assert_eq!(narad.drain("t", "").await, ["once"]);
}
