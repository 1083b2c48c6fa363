//! Changes that many requests ask for at once are committed once.

use narad_core::{
    identity::Incarnation,
    internal::testkit::{CallKind, Failure, Fault, Gate},
};
use narad_meta::{Group, GroupStart, MetaError, MetaStore, RedbMetaStore, Topic, TopicChange};
use tokio::time::{Duration, sleep};

use crate::support::{ID, disk, kept_for, open, topic};

/// Asks for `change` three times at once on a slow disk, and then for another incarnation.
async fn commits_once<T: PartialEq + std::fmt::Debug>(
    change: impl AsyncFn(&RedbMetaStore, Incarnation) -> Result<T, MetaError>,
) -> (RedbMetaStore, Topic) {
    let (disk, gate) = (disk(1), Gate::new());
    let store = open(&disk).unwrap();
    let before = store.create_topic(topic("t")).await.unwrap().version;
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named("meta.redb").at(1));

    let ask = async || change(&store, ID).await.unwrap();
    let (first, second, third, ()) = tokio::join!(ask(), ask(), ask(), async {
        sleep(Duration::from_millis(50)).await;
        gate.open();
    });

    assert_eq!([&second, &third], [&first; 2]);
    assert_eq!(*store.version().borrow(), before + 1);
    assert!(matches!(change(&store, Incarnation::new(8)).await, Err(MetaError::NotFound { .. })));
    let topic = store.topic("t").await.unwrap().unwrap();
    (store, topic)
}

#[tokio::test]
async fn a_record_version_is_stored_once_and_hides_no_other_change() {
    let raise = |change| TopicChange { record_version: Some(3), ..change };

    let (store, topic) =
        commits_once(async |store, id| store.update_topic("t", id, raise(TopicChange::default())).await)
            .await;

    assert_eq!(topic.record_version, 3);
    assert_eq!(store.update_topic("t", ID, raise(kept_for(5))).await.unwrap().settings.retention_ms, 5);
}

#[tokio::test]
async fn the_default_group_is_noted_once() {
    let (_, topic) = commits_once(async |store, id| store.note_default_group("t", id).await).await;

    assert!(topic.has_default_group);
}

#[tokio::test]
async fn a_group_is_created_once() {
    let start = GroupStart::Latest;
    let group = |topic| Group {
        topic,
        name: "g".into(),
        id: 0,
        start,
        offsets: [].into(),
        last_active_ms: 0,
        is_expired: false,
    };

    let (store, _) = commits_once(async |store, id| store.create_group("t", group(id)).await).await;

    assert_eq!(store.groups_of(ID).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_change_is_still_tried_if_the_look_for_a_repeat_finds_the_disk_full() {
    let disk = disk(1);
    let store = open(&disk).unwrap();
    store.create_topic(topic("t")).await.unwrap();
    let full = || Fault::fail(CallKind::SyncData, Failure::NoSpace).named("meta.redb");
    disk.inject(full().onwards());
    store.create_topic(topic("other")).await.unwrap_err();
    disk.clear_faults();
    // The next call has to open the file again.
    disk.inject(full().at(1));

    assert_eq!(store.update_topic("t", ID, kept_for(5)).await.unwrap().settings.retention_ms, 5);
}
