//! On a full disk, nothing can be added to the metadata, but reads and changes that free space still work.

use std::sync::Arc;

use narad_core::{
    internal::{
        fill_reserve, keep_reserve,
        testkit::{CallKind, Failure, Fault},
    },
    runtime::Runtime,
    testkit::{ManualClock, SimDisk, Survival},
};
use narad_meta::{MetaError, MetaStore, RedbMetaStore};

use crate::support::{FILE, ID, disk, kept_for, names, open_on, topic};

const RESERVE: &str = "/data/meta/reserve";

/// Opens the store on a disk with a reserve, as a broker does.
pub(crate) fn open(disk: &SimDisk) -> Result<RedbMetaStore, MetaError> {
    let runtime = Runtime::driven_by_hand(Arc::new(disk.process()), Arc::new(ManualClock::new()));
    keep_reserve(&runtime, "/data".as_ref(), RESERVE.as_ref());
    let store = open_on(Arc::clone(runtime.disk()))?;
    fill_reserve(&runtime, "/data".as_ref());
    Ok(store)
}

/// Creates topics with long names until the full disk accepts no more. Returns their number.
async fn fill(store: &RedbMetaStore) -> usize {
    for number in 0..1000 {
        match store.create_topic(topic(&format!("{number:0>200}"))).await {
            Ok(_) => {}
            Err(MetaError::DiskFull { .. }) => return number,
            Err(error) => panic!("{error}"),
        }
    }
    panic!("a disk that is never full");
}

fn fill_up(disk: &SimDisk) {
    disk.set_capacity(Some(disk.used_bytes()));
}

async fn patch(store: &RedbMetaStore, name: &str) {
    store.update_topic(name, ID, kept_for(9)).await.unwrap();
}

#[tokio::test]
async fn a_full_disk_refuses_creates_and_takes_reads_patches_and_deletes() {
    let disk = disk(1);
    let store = open(&disk).unwrap();
    for name in ["a", "b", "c"] {
        store.create_topic(topic(name)).await.unwrap();
    }
    fill_up(&disk);
    let taken = fill(&store).await;
    assert_eq!(names(&store).await.len(), taken + 3, "what was refused is not there");
    for _ in 0..2 {
        let error = store.create_topic(topic("d")).await.unwrap_err();
        assert!(matches!(error, MetaError::DiskFull { .. }), "{error}");
        assert!(store.topic("a").await.unwrap().is_some());
    }
    patch(&store, "b").await;
    store.delete_topic("a", ID).await.unwrap();
    assert_eq!(store.topic("d").await.unwrap(), None);

    disk.set_capacity(None);
    store.create_topic(topic("d")).await.unwrap();
    disk.power_loss_keeping(Survival::Nothing);
    drop(store);
    let store = open(&disk).unwrap();
    assert_eq!(names(&store).await.len(), taken + 3);
    assert_eq!(store.topic("a").await.unwrap(), None);
    assert_eq!(store.topic("b").await.unwrap().unwrap().settings.retention_ms, 9);
    assert!(store.topic("d").await.unwrap().is_some());
}

#[tokio::test]
async fn a_disk_that_others_fill_up_again_at_once_takes_one_delete_after_the_other() {
    let disk = disk(1);
    let store = open(&disk).unwrap();
    for name in ["a", "b", "c", "d", "e"] {
        store.create_topic(topic(name)).await.unwrap();
    }
    fill_up(&disk);
    fill(&store).await;
    for name in ["a", "b", "c", "d"] {
        patch(&store, "e").await;
        fill_up(&disk);
        store.delete_topic(name, ID).await.unwrap();
        fill_up(&disk);
    }
    assert_eq!(store.topic("d").await.unwrap(), None);
}

#[tokio::test]
async fn what_a_full_disk_used_up_is_set_aside_again_before_the_file_grows() {
    let disk = disk(1);
    let store = open(&disk).unwrap();
    for name in ["a", "b"] {
        store.create_topic(topic(name)).await.unwrap();
    }
    let whole = disk.contents(RESERVE).map(|bytes| bytes.len());
    fill_up(&disk);
    fill(&store).await;
    store.delete_topic("a", ID).await.unwrap();
    assert_ne!(disk.contents(RESERVE).map(|bytes| bytes.len()), whole, "some of it was used");
    disk.set_capacity(None);
    let before = disk.contents(FILE).unwrap().len();
    for number in (0..).take_while(|_| disk.contents(FILE).unwrap().len() <= before) {
        store.create_topic(topic(&format!("{number:x>200}"))).await.unwrap();
    }
    assert_eq!(disk.contents(RESERVE).map(|bytes| bytes.len()), whole);
}

#[tokio::test]
async fn a_start_on_a_full_disk_reads_patches_and_deletes() {
    for closed in [true, false] {
        let disk = disk(1);
        let store = open(&disk).unwrap();
        for name in ["a", "b"] {
            store.create_topic(topic(name)).await.unwrap();
        }
        if closed {
            store.close().await;
        } else {
            disk.crash_process();
        }
        drop(store);
        fill_up(&disk);
        let store = open(&disk).unwrap();
        fill(&store).await;
        patch(&store, "b").await;
        store.delete_topic("a", ID).await.unwrap();
        assert!(store.topic("b").await.unwrap().is_some(), "closed {closed}");
    }
}

#[tokio::test]
async fn a_start_needs_no_room_and_no_reserve_where_each_write_needs_room() {
    for is_closed in [true, false] {
        let disk = disk(1);
        let store = open(&disk).unwrap();
        store.create_topic(topic("a")).await.unwrap();
        if is_closed {
            store.close().await;
        }
        disk.crash_process();
        drop(store);
        disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).named("meta.redb").onwards());
        let whole = disk.contents(RESERVE);
        disk.take_calls();

        let store = open(&disk).unwrap();
        let refused = store.create_topic(topic("refused")).await.unwrap_err();

        assert!(matches!(refused, MetaError::DiskFull { .. }), "{refused}");
        assert!(store.topic("a").await.unwrap().is_some());
        assert!(disk.contents(RESERVE) == whole && disk.count_on(CallKind::SetLen, "reserve") == 0);
        disk.clear_faults();
        store.create_topic(topic("b")).await.unwrap();
        disk.power_loss_keeping(Survival::Nothing);
        drop(store);
        assert_eq!(names(&open(&disk).unwrap()).await, ["a", "b"]);
    }
}

#[tokio::test]
async fn a_power_loss_in_the_first_commit_after_a_start_without_room_keeps_the_metadata() {
    for nth in 1.. {
        let disk = disk(nth);
        let store = open(&disk).unwrap();
        store.create_topic(topic("a")).await.unwrap();
        store.close().await;
        let full = disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).named("meta.redb").onwards());
        let store = open(&disk).unwrap();
        disk.remove_fault(full);
        disk.inject(Fault::fail(CallKind::SyncData, Failure::Io).at(nth).onwards());

        let is_created = store.create_topic(topic("b")).await.is_ok();
        disk.power_loss_keeping(Survival::Random);
        drop(store);
        disk.clear_faults();

        let found = names(&open(&disk).unwrap()).await;
        assert!(found == ["a", "b"] || (!is_created && found == ["a"]), "fsync {nth}: {found:?}");
        if is_created {
            break;
        }
    }
}

#[tokio::test]
async fn a_first_start_on_a_full_disk_says_so_and_succeeds_later() {
    let disk = disk(1);
    disk.set_capacity(Some(1000));
    let error = open(&disk).unwrap_err();
    assert!(
        matches!(error, MetaError::DiskFull { .. }) && error.to_string().contains("meta.redb"),
        "{error}"
    );
    disk.set_capacity(None);
    open(&disk).unwrap().create_topic(topic("t")).await.unwrap();
}
