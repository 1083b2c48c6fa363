//! Keys for SCRAM that were replaced or removed leave the file, and all other records stay.

use narad_core::{
    internal::testkit::{CallKind, Failure, Fault},
    testkit::{SimDisk, Survival},
};
use narad_meta::{MetaStore, PasswordHash, RedbMetaStore, User, UserChange, UserName};

use crate::support::{FILE, ID, disk, names, open, topic};

const WEAK: &str = "keys in clear";
const SEALED: &str = "sealed keys";

fn seal(keys: &PasswordHash) -> Option<PasswordHash> {
    (keys.as_str() == WEAK).then(|| PasswordHash::new(SEALED))
}

fn has_weak_keys(disk: &SimDisk) -> bool {
    disk.contents(FILE).unwrap().windows(WEAK.len()).any(|bytes| bytes == WEAK.as_bytes())
}

async fn with_ann(disk: &SimDisk) -> RedbMetaStore {
    let store = open(disk).unwrap();
    let mut ann = User::new(UserName::new("ann").unwrap(), PasswordHash::new("$argon2id$one"), 5);
    ann.scram = Some(PasswordHash::new(WEAK));
    store.create_user(ann).await.unwrap();
    store.create_topic_with(topic("t"), Some("{}".into()), Vec::new()).await.unwrap();
    store.pick_coordinator(3, 4).await.unwrap();
    store.pick_id(9).await.unwrap();
    assert!(has_weak_keys(disk));
    store
}

/// Returns the keys of ann, and checks the other records.
async fn keys_of_ann(store: &RedbMetaStore) -> Option<PasswordHash> {
    assert_eq!(names(store).await, ["t"]);
    assert_eq!(store.schema(ID, 1).await.unwrap().as_deref(), Some("{}"));
    assert_eq!(store.coordinators().await.unwrap().get(&3), Some(&4));
    assert_eq!(store.id().await.unwrap(), Some(9));
    store.user("ann").await.unwrap().unwrap().scram
}

#[tokio::test]
async fn removed_keys_leave_the_file() {
    let disk = disk(1);
    let store = with_ann(&disk).await;

    store.update_user("ann", UserChange { removes_scram: true, ..UserChange::default() }).await.unwrap();

    assert!(!has_weak_keys(&disk));
    assert_eq!(keys_of_ann(&store).await, None);
}

#[tokio::test]
async fn the_keys_of_a_deleted_user_leave_the_file() {
    let disk = disk(1);
    let store = with_ann(&disk).await;

    store.delete_user("ann").await.unwrap();

    assert!(!has_weak_keys(&disk));
    assert_eq!(names(&store).await, ["t"]);
}

#[tokio::test]
async fn a_conversion_that_fails_anywhere_loses_nothing_and_the_next_one_ends_it() {
    for nth in 1.. {
        let disk = disk(nth);
        let store = with_ann(&disk).await;
        let fault = disk.inject(Fault::fail_all(Failure::Io).at(nth).onwards());

        let outcome = store.convert_scram_keys(seal);
        let has_fired = disk.fired(fault) > 0;
        disk.power_loss_keeping(Survival::Random);
        disk.clear_faults();
        let store = open(&disk).unwrap();
        store.convert_scram_keys(seal).unwrap();

        assert!(!has_weak_keys(&disk), "call {nth}");
        assert_eq!(keys_of_ann(&store).await, Some(PasswordHash::new(SEALED)), "call {nth}");
        if !has_fired {
            outcome.unwrap();
            break;
        }
    }
}

#[tokio::test]
async fn a_change_after_a_failed_conversion_survives_a_power_loss() {
    for nth in 1.. {
        let disk = disk(nth);
        let store = with_ann(&disk).await;
        let fault = disk.inject(Fault::fail_all(Failure::Io).at(nth).onwards());
        _ = store.convert_scram_keys(seal);
        let has_fired = disk.fired(fault) > 0;
        disk.clear_faults();

        store.pick_coordinator(5, 6).await.unwrap();
        disk.power_loss_keeping(Survival::Nothing);

        let store = open(&disk).unwrap();
        assert_eq!(store.coordinators().await.unwrap().get(&5), Some(&6), "call {nth}");
        assert!(keys_of_ann(&store).await.is_some(), "call {nth}");
        if !has_fired {
            break;
        }
    }
}

#[tokio::test]
async fn a_rewrite_that_cannot_fit_writes_nothing_and_the_next_start_does_it() {
    let disk = disk(1);
    let store = with_ann(&disk).await;
    disk.set_capacity(Some(disk.used_bytes() + disk.contents(FILE).unwrap().len() as u64 / 2));
    let created = disk.count(CallKind::Create);

    store.delete_user("ann").await.unwrap();

    assert_eq!(disk.count(CallKind::Create), created);
    disk.crash_process();
    disk.set_capacity(None);
    open(&disk).unwrap().convert_scram_keys(seal).unwrap();
    assert!(!has_weak_keys(&disk));
}
