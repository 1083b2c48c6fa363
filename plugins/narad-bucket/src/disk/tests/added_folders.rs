//! Tests what a start does with a local folder that the bucket lacks.

use narad_core::testkit::Survival;

use super::*;
use crate::disk::folders;

/// Returns a bucket with the folder `topics/old`, and its owner on `disk`.
async fn with_a_topic(disk: &SimDisk) -> (SimBucket, BucketDisk) {
    let bucket = SimBucket::new(0, Faults::default());
    let owned = owner(disk, &bucket).await;
    for dir in ["topics", "topics/old", "topics/old/p0"] {
        owned.create_dir(&path(dir)).unwrap();
    }
    create(&owned, "topics/old/p0/0.log", b"deleted");
    owned.shared.checkpoint().await.unwrap();
    (bucket, owned)
}

/// Deletes a topic as a store does.
async fn delete(owned: &BucketDisk, topic: &str) {
    owned.rename(&path(topic), &path("topics/doomed")).unwrap();
    owned.remove_file(&path("topics/doomed/p0/0.log")).unwrap();
    owned.remove_dir(&path("topics/doomed/p0")).unwrap();
    owned.remove_dir(&path("topics/doomed")).unwrap();
    owned.shared.checkpoint().await.unwrap();
}

fn segments(disk: &SimDisk) -> Vec<PathBuf> {
    disk.paths().into_iter().filter(|path| path.ends_with("0.log")).collect()
}

#[tokio::test(start_paused = true)]
async fn a_folder_that_was_moved_in_is_set_aside_also_under_the_name_of_a_deleted_one() {
    for name in ["new", "old"] {
        let disk = SimDisk::new(0);
        let (bucket, first) = with_a_topic(&disk).await;
        delete(&first, "topics/old").await;
        disk.plant(path(&format!("topics/{name}/p0/0.log")), "the only copy");
        disk.crash_process();

        owner(&disk, &bucket).await;

        assert_eq!(segments(&disk), [path(&format!("set-aside/{name}/p0/0.log"))]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_folder_that_was_moved_in_outlasts_one_that_another_owner_has_deleted() {
    let disk = SimDisk::new(0);
    let (bucket, _first) = with_a_topic(&disk).await;
    disk.crash_process();
    delete(&owner(&SimDisk::new(1), &bucket).await, "topics/old").await;
    disk.plant(path("topics/new/p0/0.log"), "the only copy");

    owner(&disk, &bucket).await;

    assert_eq!(segments(&disk), [path("set-aside/new/p0/0.log")]);
}

#[tokio::test(start_paused = true)]
async fn a_folder_that_was_moved_in_and_included_is_a_copy_under_each_later_name() {
    let disk = SimDisk::new(0);
    let (bucket, first) = with_a_topic(&disk).await;
    disk.plant(path("topics/new/p0/0.log"), "adopted");
    disk.plant(path("topics/other/p0/0.log"), "adopted");
    first.shared.include("topics/new".into()).await.unwrap();
    first.shared.include("topics/other".into()).await.unwrap();
    first.rename(&path("topics/other"), &path("topics/renamed")).unwrap();
    first.shared.checkpoint().await.unwrap();
    disk.crash_process();
    let second = owner(&SimDisk::new(1), &bucket).await;
    delete(&second, "topics/new").await;
    delete(&second, "topics/renamed").await;

    owner(&disk, &bucket).await;

    assert_eq!(segments(&disk), [path("topics/old/p0/0.log")]);
}

#[tokio::test(start_paused = true)]
async fn a_start_lists_the_folders_of_the_bucket_durably() {
    let (bucket, _first) = with_a_topic(&SimDisk::new(0)).await;
    for seed in 1..20 {
        let disk = SimDisk::new(seed);

        owner(&disk, &bucket).await;
        disk.power_loss();

        let listed = Vec::from_iter(folders::read(&disk, Path::new(DIR)));
        assert_eq!(listed, ["topics/old", "topics/old/p0"], "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_power_loss_puts_no_deleted_folder_back_on_the_list() {
    let (bucket, _first) = with_a_topic(&SimDisk::new(0)).await;
    let disk = SimDisk::new(1);
    delete(&owner(&disk, &bucket).await, "topics/old").await;

    disk.power_loss_keeping(Survival::Nothing);

    assert_eq!(Vec::from_iter(folders::read(&disk, Path::new(DIR))), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_target_of_a_failed_rename_is_no_copy() {
    let disk = SimDisk::new(0);
    let (bucket, first) = with_a_topic(&disk).await;
    disk.inject(Fault::fail(CallKind::Rename, Failure::Io));
    first.rename(&path("topics/old"), &path("topics/new")).unwrap_err();
    disk.clear_faults();
    disk.plant(path("topics/new/p0/0.log"), "the only copy");
    disk.crash_process();

    owner(&disk, &bucket).await;

    assert!(segments(&disk).contains(&path("set-aside/new/p0/0.log")));
}

#[tokio::test(start_paused = true)]
async fn without_room_to_set_a_folder_aside_a_start_leaves_it_in_place() {
    let disk = SimDisk::new(0);
    let (bucket, _first) = with_a_topic(&disk).await;
    disk.plant(path("topics/new/p0/0.log"), "the only copy");
    disk.crash_process();
    disk.inject(Fault::fail(CallKind::Rename, Failure::NoSpace).named("new").onwards());

    owner(&disk, &bucket).await;

    assert!(segments(&disk).contains(&path("topics/new/p0/0.log")));
}

const OURS: &str = "0123456789abcdef";
const THEIRS: &str = "fedcba9876543210";

/// Creates `topics/live` as a store does.
async fn create_marked(owned: &BucketDisk, id: &str) {
    owned.create_dir(&path("topics/live")).unwrap();
    create(owned, "topics/live/incarnation", id.as_bytes());
    owned.create_dir(&path("topics/live/p0")).unwrap();
    create(owned, "topics/live/p0/0.log", b"in the bucket");
    owned.shared.checkpoint().await.unwrap();
}

async fn delete_marked(owned: &BucketDisk) {
    owned.remove_file(&path("topics/live/incarnation")).unwrap();
    delete(owned, "topics/live").await;
}

fn is_set_aside(disk: &SimDisk) -> bool {
    disk.paths().iter().any(|found| found.starts_with(path("set-aside")))
}

#[tokio::test(start_paused = true)]
async fn a_folder_that_was_moved_in_under_the_name_of_a_live_topic_is_set_aside() {
    // The folder can be a saved one of a topic that this owner has deleted.
    for was_here in [false, true] {
        let disk = SimDisk::new(0);
        let (bucket, first) = with_a_topic(&disk).await;
        if was_here {
            create_marked(&first, THEIRS).await;
            delete_marked(&first).await;
        }
        create_marked(&first, OURS).await;
        disk.crash_process();
        disk.plant(path("topics/live/incarnation"), THEIRS);
        disk.plant(path("topics/live/p0/0.log"), "the only copy");

        let second = owner(&disk, &bucket).await;

        assert_eq!(disk.contents(path("set-aside/live/p0/0.log")).unwrap(), b"the only copy");
        assert!(second.metadata(&path("topics/live/p0/0.log")).is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn the_copy_of_a_topic_that_another_owner_has_deleted_or_replaced_is_not_set_aside() {
    for is_replaced in [false, true] {
        let disk = SimDisk::new(0);
        let (bucket, first) = with_a_topic(&disk).await;
        create_marked(&first, OURS).await;
        disk.crash_process();
        let second = owner(&SimDisk::new(1), &bucket).await;
        delete_marked(&second).await;
        if is_replaced {
            create_marked(&second, THEIRS).await;
        }

        owner(&disk, &bucket).await;

        assert!(!is_set_aside(&disk), "replaced: {is_replaced}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_with_a_damaged_marker_is_not_set_aside() {
    let disk = SimDisk::new(0);
    let (bucket, first) = with_a_topic(&disk).await;
    create_marked(&first, OURS).await;
    disk.crash_process();
    disk.alter(path("topics/live/incarnation"), |bytes| bytes[0] ^= 1);

    owner(&disk, &bucket).await;

    assert!(!is_set_aside(&disk));
}
