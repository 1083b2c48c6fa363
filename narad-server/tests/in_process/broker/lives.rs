//! A topic that comes back after its delete is a new life. It gets nothing of the deleted one's state.

use std::path::PathBuf;

use narad_core::{disk::Disk, testkit::SimDisk};
use narad_server::broker::{GivenSettings, Topic};
use serde_json::{Value, json};

use crate::broker::simulated::{Simulated, message, until};

/// A topic `t` with the message `saved`, and a copy of its files.
struct Saved {
    narad: Simulated,
    topic: Topic,
    files: Vec<(PathBuf, Vec<u8>)>,
}

async fn saved(settings: Value) -> Saved {
    let narad = Simulated::start().await;
    let topic = narad.create("t", settings).await;
    narad.put("t", message("saved")).await;
    let (disk, clock) = narad.stop().await;
    let files = copy_of(&disk);
    Saved { narad: Simulated::start_on(disk, clock).await, topic, files }
}

fn copy_of(disk: &SimDisk) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = disk.paths().into_iter().filter(|path| path.starts_with("/data/topics/t"));
    paths.filter_map(|path| Some((path.clone(), disk.contents(&path)?))).collect()
}

fn put_back(disk: &SimDisk, files: &[(PathBuf, Vec<u8>)]) {
    for (path, bytes) in files {
        disk.plant(path, bytes.clone());
    }
}

async fn adopt(narad: &Simulated, mut settings: Value) -> Topic {
    settings["partitions"] = 1.into();
    let settings: GivenSettings = serde_json::from_value(settings).unwrap();
    narad.session.adopt_topic("t", settings).await.unwrap()
}

/// Returns true if a segment of the journal has a record of positions that names `topic`.
fn journals_acks_of(disk: &SimDisk, topic: &Topic) -> bool {
    let entry = [&[1][..], &topic.id.get().to_be_bytes(), &[0, 0, 0, 0, 0, 1, b't']].concat();
    let segments = disk.paths().into_iter().filter(|path| path.starts_with("/data/journal"));
    segments
        .filter_map(|path| disk.contents(path))
        .any(|bytes| bytes.windows(entry.len()).any(|window| window == entry))
}

#[tokio::test(flavor = "multi_thread")]
async fn in_05_a_crash_gives_a_restored_topic_no_ack_and_no_message_of_the_deleted_one() {
    let Saved { narad, topic, files } = saved(json!({})).await;
    narad.put("t", message("deleted")).await;
    assert_eq!(narad.drain("t", "").await, ["saved", "deleted"]);
    narad.while_time_passes(until(async || journals_acks_of(&narad.disk, &topic))).await;
    narad.session.delete_topic(&topic).await.unwrap();
    let (disk, clock) = narad.cut_power();
    put_back(&disk, &files);
    let narad = Simulated::start_on(disk, clock).await;

    adopt(&narad, json!({})).await;

    let narad = narad.lose_power().await;
    assert_eq!(narad.drain("t", "").await, ["saved"]);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_05_a_late_call_for_the_deleted_topic_does_not_reach_the_restored_one() {
    let Saved { narad, topic, files } = saved(json!({})).await;
    narad.session.delete_topic(&topic).await.unwrap();
    put_back(&narad.disk, &files);

    let restored = adopt(&narad, json!({})).await;

    assert_ne!(restored.id, topic.id);
    narad.session.delete_topic(&topic).await.unwrap_err();
    assert_eq!(narad.drain("t", "").await, ["saved"]);
    narad.stop().await;
}

#[cfg(all(unix, feature = "codec-aead"))]
#[tokio::test(flavor = "multi_thread")]
async fn in_05_each_life_of_an_encrypted_topic_reads_the_messages_of_the_earlier_ones() {
    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(keys.path(), format!("1:{}A=", "A".repeat(42))).unwrap();
    let settings = json!({"codec": {"name": "aead", "keys": {"file": keys.path()}}});
    let Saved { mut narad, mut topic, mut files } = saved(settings.clone()).await;

    for life in ["second", "third"] {
        narad.session.delete_topic(&topic).await.unwrap();
        put_back(&narad.disk, &files);
        topic = adopt(&narad, settings.clone()).await;
        narad.put("t", message(life)).await;
        // The next open writes it again.
        narad.disk.remove_file("/data/topics/t/origin".as_ref()).unwrap();
        let (disk, clock) = narad.lose_power().await.stop().await;
        files = copy_of(&disk);
        narad = Simulated::start_on(disk, clock).await;
    }

    assert_eq!(narad.drain("t", "").await, ["saved", "second", "third"]);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_37_an_accepted_loss_brings_back_no_message_of_a_purged_topic_or_queue() {
    let narad = Simulated::start().await;
    let topics = [narad.create("topic", json!({})).await, narad.create("queue", json!({})).await];
    for topic in &topics {
        narad.put(&topic.name, message("purged")).await;
    }
    narad.session.purge_topic(&topics[0], false).await.unwrap();
    narad.consumer("queue", "").purge().await.unwrap();
    for topic in &topics {
        narad.put(&topic.name, message("later")).await;
    }
    let (disk, clock) = narad.cut_power();
    for name in ["topic", "queue"] {
        disk.rename(format!("/data/topics/{name}/p00000").as_ref(), format!("/{name}").as_ref()).unwrap();
    }
    let narad = Simulated::start_on(disk, clock).await;

    for topic in &topics {
        narad.session.accept_loss(topic).await.unwrap();

        assert_eq!(narad.drain(&topic.name, "").await, ["later"], "{}", topic.name);
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_37_other_groups_keep_the_messages_of_a_purged_queue_through_a_crash() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put("t", message("kept")).await;
    narad.fail_segments("t", 0);

    narad.consumer("t", "").purge().await.unwrap();

    let narad = narad.lose_power().await;
    assert_eq!(narad.drain("t", "other").await, ["kept"]);
    narad.stop().await;
}
