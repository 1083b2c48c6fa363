//! A broker whose journal is not whole after a crash.

use std::path::PathBuf;

use narad_core::{disk::Disk, testkit::SimDisk};
use narad_server::broker::{BrokerError, IdempotencyKey};
use serde_json::json;

use crate::broker::{
    journal::has,
    simulated::{Simulated, message, until},
};

type Files = Vec<(PathBuf, Vec<u8>)>;

/// Durably empties the folder of the journal, and returns its files.
fn unmount(disk: &SimDisk) -> Files {
    let paths = disk.paths().into_iter().filter(|path| path.starts_with("/data/journal"));
    let take = |path: PathBuf| {
        let bytes = disk.contents(&path).unwrap();
        disk.remove_file(&path).unwrap();
        disk.sync_dir(path.parent().unwrap()).unwrap();
        (path, bytes)
    };
    paths.map(take).collect()
}

/// Returns a broker that has started with an empty journal, and the files that it lacks. They have the message `newest`
/// of the topic `hit`. The topic `quiet` has had no message since an orderly stop.
async fn without_journal() -> (Simulated, Files) {
    let narad = Simulated::start().await;
    for topic in ["hit", "quiet"] {
        narad.create(topic, json!({"partitions": 1, "codec": "none"})).await;
        narad.put_once(topic, "old", message("stored")).await;
    }
    let narad = narad.restart().await;
    narad.put_once("hit", "key", message("newest")).await;
    let (disk, clock) = narad.cut_power();
    let files = unmount(&disk);
    (Simulated::start_on(disk, clock).await, files)
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_38_readiness_names_the_topics_that_need_a_missing_journal_until_it_is_back() {
    let (narad, files) = without_journal().await;

    let degraded = narad.degraded().await;
    assert!(
        degraded.contains("hit/0: ") && degraded.contains("the newest messages of hit may"),
        "{degraded}"
    );
    assert!(!degraded.contains("quiet"), "{degraded}");
    let refused = narad.session.producer("hit").unwrap().produce(message("refused")).await;
    assert!(matches!(refused, Err(BrokerError::Missing(_))));
    narad.put("quiet", message("meanwhile")).await;

    files.into_iter().for_each(|(path, bytes)| narad.disk.plant(path, bytes));

    assert_eq!(narad.degraded().await, "");
    narad.put_once("hit", "key", message("newest")).await;
    let narad = narad.lose_power().await;
    assert_eq!(narad.replayed("hit").await, ["=stored", "=newest"]);
    assert_eq!(narad.replayed("quiet").await, ["=stored", "=meanwhile"]);
    assert_eq!(narad.degraded().await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_39_after_an_accepted_loss_of_the_journal_a_topic_has_its_older_messages_and_new_offsets() {
    let (narad, _) = without_journal().await;
    let topic = narad.session.topic("hit").await.unwrap();

    narad.session.accept_loss(&topic).await.unwrap();

    assert_eq!(narad.degraded().await, "");
    narad.put_once("hit", "key", message("newest")).await;
    let narad = narad.lose_power().await;
    assert_eq!(narad.end("hit").await, (1 << 32) + 1);
    let report = narad.partitions("hit").await.remove(0);
    let purged = narad.session.purge_topic(&topic, true).await.unwrap();
    for count in [report.messages.unwrap(), report.unread.unwrap(), purged] {
        assert_eq!((count.messages, count.is_exact), (2, true), "the gap is in no count");
    }
    let delivered = [narad.drain("hit", "").await, narad.drain("hit", "").await];
    assert_eq!(delivered.concat(), ["stored", "newest"]);
    assert_eq!(narad.degraded().await, "");
    narad.put("hit", message("at home")).await;
    assert!(has(&narad.disk, "/data/journal", "at home"));
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_38_an_empty_journal_that_no_topic_needs_is_no_trouble() {
    for is_orderly in [true, false] {
        let narad = Simulated::start().await;
        narad.create("t", json!({"partitions": 1})).await;
        narad.put("t", message("stored")).await;
        let (disk, clock) = if is_orderly { narad.stop().await } else { narad.restart().await.cut_power() };
        unmount(&disk);

        let narad = Simulated::start_on(disk, clock).await;

        assert_eq!(narad.degraded().await, "");
        assert_eq!(narad.replayed("t").await, ["=stored"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_38_only_the_topics_that_need_a_missing_journal_refuse_idempotency_keys() {
    let (mut narad, _) = without_journal().await;

    for _ in 0..2 {
        narad.put_once("quiet", "old", message("stored")).await;
        narad.put_once("quiet", "new", message("meanwhile")).await;
        narad.put_once("quiet", "new", message("meanwhile")).await;
        // Its note is not lost, but a repeat must not be answered for a partition that cannot show its messages.
        let key = IdempotencyKey::new("old", [b"stored".as_slice()]).unwrap();
        let refused = narad.session.producer("hit").unwrap().idempotent(key).produce(message("stored")).await;

        assert!(matches!(refused, Err(BrokerError::Missing(_))));
        assert_eq!(narad.replayed("quiet").await, ["=stored", "=meanwhile"]);
        narad = narad.lose_power().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_38_the_idempotency_keys_of_a_journal_come_back_with_it_and_outlast_it() {
    for repeats_at_once in [true, false] {
        let (narad, files) = without_journal().await;
        narad.put_once("quiet", "new", message("meanwhile")).await;
        files.into_iter().for_each(|(path, bytes)| narad.disk.plant(path, bytes));

        if repeats_at_once {
            narad.put_once("hit", "key", message("newest")).await;
        } else {
            assert_eq!(narad.degraded().await, "");
        }
        until(async || !has(&narad.disk, "/data/journal", "newest")).await;
        let narad = narad.lose_power().await;
        narad.put_once("hit", "key", message("newest")).await;

        assert_eq!(narad.replayed("hit").await, ["=stored", "=newest"]);
    }
}
