//! Tests a start after a crash, on a bucket that has lost an object which the last owner had not missed yet.

use narad_core::{internal::Replica, testkit::Survival};

use super::{
    losses::{assert_has, lose, objects_of, open, put},
    *,
};

/// The files that [`with_files`] leaves.
const FILES: [&str; 5] = ["0.log", "1.log", "2.log", "3.log", "state"];

fn machine(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.plant(BOOT_ID, format!("boot of machine {seed}\n"));
    disk
}

fn reboot(disk: &SimDisk) {
    disk.power_loss_keeping(Survival::Everything);
    disk.alter(BOOT_ID, |id| id.insert(0, b'+'));
}

fn kill(owned: BucketDisk, disk: &SimDisk) {
    owned.abandon();
    disk.crash_process();
}

/// Returns an owner that has stored [`FILES`], partly in a checkpoint and partly in the log.
async fn with_files(disk: &SimDisk, bucket: &SimBucket) -> BucketDisk {
    let owned = open(disk, bucket).await.unwrap();
    for name in ["0.log", "removed.log", "state"] {
        put(&owned, name).await.unwrap();
    }
    checkpoint(&owned.shared).await.unwrap();
    owned.remove_file(&path("removed.log")).unwrap();
    for name in ["1.log", "2.log", "3.log"] {
        put(&owned, name).await.unwrap();
    }
    owned
}

/// Deletes the entry before the newest one. No later write asks for it.
async fn lose_an_entry(bucket: &SimBucket) {
    let objects = bucket.sizes();
    let mut entries = objects.iter().rev().filter(|(name, _)| name.as_ref().starts_with("a/log/"));
    lose(bucket, entries.nth(1).unwrap().0.as_ref()).await;
}

/// Checks that a start refuses for this cause, and changes no file and no content of the bucket.
async fn assert_refuses(disk: &SimDisk, bucket: &SimBucket, cause: &str) {
    let files = || disk.paths().into_iter().map(|path| (disk.contents(&path), path)).collect::<Vec<_>>();
    let content = async || {
        let mut objects = objects_of(bucket).await;
        let is_of_session = |name: &str| name.starts_with("a/session/") || name.starts_with("a/alive/0");
        objects.retain(|(name, content)| !content.is_empty() && !is_of_session(name.as_ref()));
        objects
    };
    let before = (files(), content().await);

    let refused = open(disk, bucket).await.unwrap_err();

    let text = refused.to_string();
    assert!(refused.is_lasting() && text.contains("is missing") && text.contains(cause), "{text}");
    assert!(text.contains("Restore the object") && text.contains("stop the other nodes"), "{text}");
    assert!(before == (files(), content().await));
}

#[tokio::test(start_paused = true)]
async fn sh_13_a_start_after_a_crash_stores_each_lost_object_again() {
    for index in 0.. {
        let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
        drop(open(&SimDisk::new(1), &bucket).await.unwrap());
        let owned = with_files(&disk, &bucket).await;
        let own_session = owned.log().names.session(owned.log().session());
        let mut objects = bucket.sizes();
        objects.retain(|(name, _)| *name != own_session);
        let Some((lost, _)) = objects.get(index) else { return assert!(index > 8) };
        lose(&bucket, lost.as_ref()).await;
        put(&owned, "4.log").await.unwrap();
        kill(owned, &disk);

        let next = open(&disk, &bucket).await.unwrap_or_else(|error| panic!("{lost}: {error}"));

        put(&next, "5.log").await.unwrap();
        kill(next, &disk);
        assert_has(&bucket, &[&FILES[..], &["4.log", "5.log"]].concat()).await;
        open(&disk, &bucket).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn sh_13_a_large_state_file_survives_the_loss_of_its_object() {
    let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
    let (owned, content) = (open(&disk, &bucket).await.unwrap(), vec![7; 400_000]);
    create(&owned, "state", &content);
    checkpoint(&owned.shared).await.unwrap();
    lose(&bucket, "a/data/").await;
    kill(owned, &disk);

    drop(open(&disk, &bucket).await.unwrap());

    let found = directory_of(&open(&machine(1), &bucket).await.unwrap().shared).await.unwrap();
    assert!(found["state"] == Some(content));
}

#[tokio::test(start_paused = true)]
async fn sh_13_a_loss_is_repaired_after_earlier_crashes_repairs_and_reboots() {
    let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
    kill(with_files(&disk, &bucket).await, &disk);
    let mut names = FILES.map(String::from).to_vec();

    for round in 0..6 {
        if round % 3 == 2 {
            reboot(&disk);
        }
        let owned = open(&disk, &bucket).await.unwrap();
        for number in 0..3 {
            names.push(format!("{round}-{number}.log"));
            put(&owned, names.last().unwrap()).await.unwrap();
        }
        lose_an_entry(&bucket).await;
        kill(owned, &disk);
        kill(open(&disk, &bucket).await.unwrap(), &disk);
    }

    assert_has(&bucket, &names.iter().map(String::as_str).collect::<Vec<_>>()).await;
}

#[tokio::test(start_paused = true)]
async fn sh_13_the_next_start_finishes_a_repair_that_was_interrupted() {
    for steps in 0.. {
        let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
        kill(with_files(&disk, &bucket).await, &disk);
        lose_an_entry(&bucket).await;
        let slow = bucket.slow_clone(Duration::from_millis(10));
        let first = timeout(Duration::from_millis(5 * steps), open(&disk, &slow)).await;
        disk.crash_process();

        let second = open(&disk, &bucket).await.unwrap();

        drop(second);
        assert_has(&bucket, &FILES).await;
        if first.is_ok() {
            return assert!(steps > 10);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn sh_13_a_standby_that_has_refused_does_not_prevent_the_repair() {
    let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
    kill(with_files(&disk, &bucket).await, &disk);
    lose_an_entry(&bucket).await;
    let standby = machine(1);
    standby.plant(path("BUCKET"), "");
    assert_refuses(&standby, &bucket, "is no complete copy").await;

    drop(open(&disk, &bucket).await.unwrap());

    assert_has(&bucket, &FILES).await;
}

#[tokio::test(start_paused = true)]
async fn sh_13_an_audit_after_a_repair_finds_no_loss() {
    let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
    kill(with_files(&disk, &bucket).await, &disk);
    lose_an_entry(&bucket).await;
    let repaired = own_directory(&disk, &bucket).await.unwrap();

    repaired.audit().await.unwrap();

    assert!(repaired.log.loss().is_none());
}

#[tokio::test(start_paused = true)]
async fn sh_13_an_owner_that_began_empty_can_repair_once_it_has_fetched_every_segment() {
    let (disk, bucket) = (machine(1), SimBucket::new(0, Faults::default()));
    drop(with_files(&machine(0), &bucket).await);
    let owned = open(&disk, &bucket).await.unwrap();
    sleep(Duration::from_secs(3)).await;
    assert!(disk.contents(path("state")).is_none());
    for name in ["0.log", "1.log", "2.log", "3.log"] {
        content_of(&owned.shared, owned.shared.find(name).unwrap()).await.unwrap();
    }
    sleep(Duration::from_secs(2)).await;
    lose_an_entry(&bucket).await;
    kill(owned, &disk);

    drop(open(&disk, &bucket).await.unwrap());

    assert_has(&bucket, &FILES).await;
}

#[tokio::test(start_paused = true)]
async fn sh_13_the_copies_are_completed_when_the_last_segment_without_one_is_removed() {
    let (disk, bucket) = (machine(1), SimBucket::new(0, Faults::default()));
    drop(with_files(&machine(0), &bucket).await);
    let owned = open(&disk, &bucket).await.unwrap();
    sleep(Duration::from_secs(3)).await;

    for name in ["0.log", "1.log", "2.log", "3.log"] {
        owned.remove_file(&path(name)).unwrap();
    }
    sleep(Duration::from_secs(2)).await;

    assert_eq!(disk.contents(path("state")).unwrap(), b"state");
}

#[tokio::test(start_paused = true)]
async fn sh_13_the_copies_are_completed_although_no_reader_has_opened_an_index() {
    const INDEX: &str = "00000000000000000000.index";
    let disk = machine(1);
    let bucket = SimBucket::new(0, Faults::default());
    let first = open(&machine(0), &bucket).await.unwrap();
    put(&first, INDEX).await.unwrap();
    drop(first);

    let _owned = open(&disk, &bucket).await.unwrap();
    sleep(Duration::from_secs(3)).await;

    assert_eq!(disk.contents(path(INDEX)).unwrap(), INDEX.as_bytes());
}

#[tokio::test(start_paused = true)]
async fn sh_13_a_repair_stops_the_old_owner() {
    let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
    let old = with_files(&disk, &bucket).await;
    lose_an_entry(&bucket).await;

    drop(open(&disk.fork(), &bucket).await.unwrap());

    put(&old, "late.log").await.unwrap_err();
    assert_has(&bucket, &FILES).await;
}

#[tokio::test(start_paused = true)]
async fn sh_13_a_repair_keeps_excluded_directories_out_of_the_bucket() {
    let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
    let owned = open(&disk, &bucket).await.unwrap();
    owned.exclude(&path("unused")).unwrap();
    owned.settled().await.unwrap();
    owned.exclude(&path("local")).unwrap();
    owned.create_dir(&path("local")).unwrap();
    put(&owned, "local/0.log").await.unwrap();
    put(&owned, "0.log").await.unwrap();
    let excluded = |owned: &BucketDisk| owned.shared.state.lock().tree.excluded().collect::<Vec<_>>();
    let before = excluded(&owned);
    lose_an_entry(&bucket).await;
    kill(owned, &disk);

    let next = open(&disk, &bucket).await.unwrap();

    assert_eq!(directory_of(&next.shared).await.unwrap()["local/0.log"], Some(b"local/0.log".to_vec()));
    kill(next, &disk);
    assert_has(&bucket, &["0.log"]).await;
    assert_eq!(excluded(&open(&disk, &bucket).await.unwrap()), before);
    assert_eq!(disk.contents(path("local/0.log")).unwrap(), b"local/0.log");
}

#[tokio::test(start_paused = true)]
async fn sh_13_no_repair_forgets_an_excluded_directory_that_is_not_here() {
    let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
    let owned = open(&disk, &bucket).await.unwrap();
    owned.exclude(&path("unused")).unwrap();
    put(&owned, "0.log").await.unwrap();
    put(&owned, "1.log").await.unwrap();
    lose_an_entry(&bucket).await;
    kill(owned, &disk);

    assert_refuses(&disk, &bucket, "which directories stay out of the bucket").await;
}

#[tokio::test(start_paused = true)]
async fn sh_13_no_repair_after_a_reboot_or_without_a_boot_id() {
    for (disk, cause) in [(machine(0), "has restarted"), (SimDisk::new(0), "boot id")] {
        let bucket = SimBucket::new(0, Faults::default());
        kill(with_files(&disk, &bucket).await, &disk);
        lose_an_entry(&bucket).await;
        if disk.contents(BOOT_ID).is_some() {
            reboot(&disk);
        }

        assert_refuses(&disk, &bucket, cause).await;
    }
}

#[tokio::test(start_paused = true)]
async fn sh_13_no_repair_from_a_directory_that_another_owner_has_left_behind() {
    for loses_all_its_entries in [false, true] {
        let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
        kill(with_files(&disk, &bucket).await, &disk);
        let other = open(&machine(1), &bucket).await.unwrap();
        put(&other, "4.log").await.unwrap();
        put(&other, "5.log").await.unwrap();
        if loses_all_its_entries {
            checkpoint(&other.shared).await.unwrap();
            lose(&bucket, "a/log/00000000000000000002").await;
        } else {
            lose_an_entry(&bucket).await;
        }
        drop(other);

        assert_refuses(&disk, &bucket, "another process has written").await;
    }
}

#[tokio::test(start_paused = true)]
async fn sh_13_no_repair_from_an_earlier_state_of_the_directory() {
    for loses_checkpoint in [false, true] {
        let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
        let owned = with_files(&disk, &bucket).await;
        let earlier = disk.fork();
        put(&owned, "4.log").await.unwrap();
        if loses_checkpoint {
            checkpoint(&owned.shared).await.unwrap();
            lose(&bucket, "a/state/").await;
        } else {
            lose_an_entry(&bucket).await;
        }
        kill(owned, &disk);

        assert_refuses(&earlier, &bucket, "newer changes").await;
    }
}

#[tokio::test(start_paused = true)]
async fn sh_13_no_repair_from_a_directory_that_lacks_a_segment() {
    for is_evicted in [false, true] {
        let (mut disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
        let mut owned = with_files(&disk, &bucket).await;
        if !is_evicted {
            kill(owned, &disk);
            disk = machine(1);
            owned = open(&disk, &bucket).await.unwrap();
        }
        put(&owned, "4.log").await.unwrap();
        put(&owned, "5.log").await.unwrap();
        if is_evicted {
            owned.shared.evict(0).await;
        }
        lose_an_entry(&bucket).await;
        kill(owned, &disk);

        assert_refuses(&disk, &bucket, "is no complete copy").await;
    }
}

#[tokio::test(start_paused = true)]
async fn sh_13_a_copy_stays_if_the_inventory_cannot_be_removed() {
    let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
    let owned = with_files(&disk, &bucket).await;
    disk.inject(Fault::fail_all(Failure::Io).named("BUCKET").onwards());

    owned.shared.evict(0).await;

    assert!(disk.contents(path("0.log")).is_some());
}

#[tokio::test(start_paused = true)]
async fn sh_13_no_repair_from_local_files_that_were_deleted_or_damaged() {
    for (name, is_deleted) in [("0.log", true), ("state", true), ("0.log", false), ("3.log", false)] {
        let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
        kill(with_files(&disk, &bucket).await, &disk);
        lose_an_entry(&bucket).await;
        if is_deleted {
            disk.remove_file(&path(name)).unwrap();
        } else {
            disk.alter(path(name), |bytes| bytes[0] ^= 1);
        }

        assert_refuses(&disk, &bucket, if is_deleted { "were deleted" } else { name }).await;
    }
}

#[tokio::test(start_paused = true)]
async fn sh_13_a_damaged_index_does_not_prevent_the_repair() {
    const INDEX: &str = "00000000000000000000.index";
    let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
    let owned = with_files(&disk, &bucket).await;
    for name in [INDEX, "4.log", "5.log"] {
        put(&owned, name).await.unwrap();
    }
    kill(owned, &disk);
    lose_an_entry(&bucket).await;
    disk.alter(path(INDEX), |bytes| bytes[0] ^= 1);

    open(&disk, &bucket).await.unwrap();

    let elsewhere = open(&machine(1), &bucket).await.unwrap();
    assert!(elsewhere.metadata(&path("4.log")).is_ok());
}

#[tokio::test(start_paused = true)]
async fn sh_13_changes_that_the_bucket_never_got_do_not_prevent_the_repair() {
    let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
    let owned = with_files(&disk, &bucket).await;
    lose_an_entry(&bucket).await;
    owned.remove_file(&path("0.log")).unwrap();
    create(&owned, "new", b"state");
    owned.remove_file(&path("1.log")).unwrap();
    owned.rename(&path("new"), &path("state")).unwrap();
    kill(owned, &disk);

    drop(open(&disk, &bucket).await.unwrap());

    assert_has(&bucket, &["2.log", "3.log", "state"]).await;
}

#[tokio::test(start_paused = true)]
async fn sh_13_no_repair_from_segments_of_an_earlier_boot_without_their_checksums() {
    let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
    with_files(&disk, &bucket).await.close().await.unwrap();
    reboot(&disk);
    disk.alter(path("0.log"), |bytes| bytes.fill(0));
    kill(open(&disk, &bucket).await.unwrap(), &disk);
    kill(open(&disk, &bucket).await.unwrap(), &disk);
    lose(&bucket, "a/state/").await;

    assert_refuses(&disk, &bucket, "cannot be checked").await;
}

#[tokio::test(start_paused = true)]
async fn sh_13_a_repair_stores_no_state_file_that_an_earlier_reboot_has_damaged() {
    let (disk, bucket) = (machine(0), SimBucket::new(0, Faults::default()));
    with_files(&disk, &bucket).await.close().await.unwrap();
    reboot(&disk);
    disk.alter(path("state"), |bytes| bytes.fill(0));
    let owned = open(&disk, &bucket).await.unwrap();
    put(&owned, "4.log").await.unwrap();
    put(&owned, "5.log").await.unwrap();
    lose_an_entry(&bucket).await;
    kill(owned, &disk);

    drop(open(&disk, &bucket).await.unwrap());

    assert_has(&bucket, &[&FILES[..], &["4.log", "5.log"]].concat()).await;
}

/// Makes random changes in several sessions, each of which loses an entry or a checkpoint and is killed. Returns the number
/// of starts that have stored the local files again.
async fn history(seed: u64) -> usize {
    let (disk, bucket) = (machine(seed), SimBucket::new(seed, Faults::default()));
    let mut rng = StdRng::seed_from_u64(seed);
    let mut directory = Directory::new();
    let mut owned = owner(&disk, &bucket).await;
    let mut rebuilds = 0;
    for _ in 0..4 {
        for _ in 0..rng.random_range(5..40) {
            fetch_all(&owned.shared).await;
            histories::change(&owned, &mut directory, &mut rng).unwrap();
            match rng.random_range(0..40) {
                0..2 => checkpoint(&owned.shared).await.unwrap(),
                2 => owned.shared.evict(0).await,
                3..20 => _ = owned.shared.send().await.unwrap(),
                _ => {}
            }
        }
        owned.shared.send().await.unwrap();
        let mut objects = bucket.sizes();
        let is_entry = |name: &str| name.starts_with("a/log/");
        let newest = objects.iter().rev().find(|(name, _)| is_entry(name.as_ref())).cloned();
        objects.retain(|(name, _)| is_entry(name.as_ref()) || name.as_ref().starts_with("a/state/"));
        objects.retain(|object| object.1 > 0 && Some(object) != newest.as_ref());
        if let Some((lost, _)) = objects.choose(&mut rng) {
            lose(&bucket, lost.as_ref()).await;
        }
        kill(owned, &disk);

        owned = match own_directory(&disk, &bucket).await {
            Ok(shared) => BucketDisk { shared, tasks: Vec::new() },
            Err(error) => {
                assert!(is_from_a_loss(&error), "{error}");
                return rebuilds;
            }
        };

        assert_eq!(directory_of(&owned.shared).await.unwrap(), directory);
        rebuilds += usize::from(owned.shared.upkeep.lock().checkpoints > 0);
    }
    let last = own_directory(&SimDisk::new(0), &bucket).await.unwrap();
    assert_eq!(directory_of(&last).await.unwrap(), directory);
    rebuilds
}

#[test]
fn sh_13_a_start_after_a_loss_finds_every_change_or_refuses() {
    let is_enough: fn(&[usize]) -> bool = |rebuilds| rebuilds.iter().sum::<usize>() > rebuilds.len();
    let rebuilds = for_seeds(2, |seed| simulate(history(seed)), is_enough);

    assert!(rebuilds.len() == 1 || is_enough(&rebuilds));
}
