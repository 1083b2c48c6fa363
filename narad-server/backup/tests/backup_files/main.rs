//! Tests that the files of a backup are complete and durable once its manifest exists, whatever failed before.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "a test")]

mod beside_a_pass;
mod topic_record;

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use narad_backup::{BackupDir, Manifest, Progress, Restored, clean_up, damaged_segments, restore, write};
use narad_core::{
    format::Batch,
    identity::{Incarnation, PartitionId},
    internal::{
        DiskExt,
        testkit::{CallKind, Failure, Fault, Gate},
    },
    runtime::Runtime,
    store::{Store, StoreOptions, TopicSpec},
    testkit::{ManualClock, SimDisk, Survival, Verbatim},
};

const DATA: &str = "/data";
const SEGMENTS: u64 = 5;

/// A store with some segments on a disk of its own.
struct Source {
    disk: SimDisk,
    store: Store,
}

impl Source {
    fn new() -> Self {
        let disk = SimDisk::new(1);
        let runtime = Runtime::driven_by_hand(Arc::new(disk.clone()), Arc::new(ManualClock::new()));
        let store = Store::open(&runtime, Path::new(DATA), StoreOptions::with_metadata()).unwrap();
        let mut spec = TopicSpec::new("orders", Incarnation::new(7), 1, Arc::new(Verbatim));
        spec.segment_bytes = 4000;
        let log = store.log(&spec, PartitionId(0)).unwrap();
        for _ in 0..SEGMENTS {
            log.commit(Batch::of(b"", &[b'x'; 4000])).unwrap();
        }
        Self { disk, store }
    }

    fn back_up(&self, target: &BackupDir, reserve: u64) -> io::Result<Manifest> {
        target.claim()?;
        let about = Manifest::new(0, vec!["orders".to_owned()]);
        write(self.store.snapshot().unwrap(), about, target, reserve, &Progress::default())
    }

    /// Checks that a restored directory has the same files.
    fn is_restored(&self, disk: &SimDisk, to: &str) {
        let (found, expected) = (files(disk, to), files(&self.disk, DATA));
        assert!(expected.len() > SEGMENTS as usize);
        assert!(found == expected, "{:?}", found.iter().map(|(path, _)| path).collect::<Vec<_>>());
    }
}

/// Returns the files below a directory, except the lock.
fn files(disk: &SimDisk, root: &str) -> Vec<(PathBuf, Option<Vec<u8>>)> {
    let below = disk.paths().into_iter().filter(|path| path.starts_with(root) && !path.ends_with("LOCK"));
    below.map(|path| (path.strip_prefix(root).unwrap().to_owned(), disk.contents(&path))).collect()
}

fn target(seed: u64) -> (SimDisk, BackupDir) {
    let disk = SimDisk::new(seed);
    disk.create_dir_all_durable(Path::new("/backup")).unwrap();
    (disk.clone(), BackupDir { disk: Arc::new(disk), dir: "/backup".into(), can_link: false })
}

fn linked_files(target: &BackupDir) -> u64 {
    let manifest = Manifest::read(&*target.disk, &target.dir).unwrap();
    manifest.files.iter().filter(|file| file.sha256.is_none()).count() as u64
}

/// Restores to a directory on the disk of the backup.
fn put_back(target: &BackupDir, to: &str) -> io::Result<Restored> {
    let manifest = Manifest::read(&*target.disk, &target.dir)?;
    target.disk.create_dir_all_durable(Path::new(to))?;
    restore(target, &manifest, |_| true, &*target.disk, Path::new(to))
}

#[test]
fn a_complete_backup_survives_a_power_loss_and_so_does_what_is_restored() {
    let source = Source::new();
    let (disk, target) = target(1);
    source.back_up(&target, 0).unwrap();
    disk.power_loss_keeping(Survival::Nothing);

    put_back(&target, "/restored").unwrap();
    disk.power_loss_keeping(Survival::Nothing);

    assert_eq!(linked_files(&target), 0);
    source.is_restored(&disk, "/restored");
}

#[test]
fn a_backup_on_the_disk_of_the_broker_has_links_and_survives_a_power_loss() {
    let source = Source::new();
    let expected = files(&source.disk, DATA);
    let target = BackupDir { disk: Arc::new(source.disk.clone()), dir: "/backup".into(), can_link: true };
    target.disk.create_dir_all_durable(&target.dir).unwrap();
    source.back_up(&target, 0).unwrap();
    source.disk.power_loss_keeping(Survival::Nothing);

    put_back(&target, "/restored").unwrap();

    assert_eq!(linked_files(&target), SEGMENTS - 1, "sealed segments are linked");
    assert!(files(&source.disk, "/restored") == expected);
}

#[test]
fn a_backup_with_a_manifest_is_complete_wherever_the_power_goes() {
    let source = Source::new();
    let (disk, whole) = target(1);
    let before = disk.calls().len();
    source.back_up(&whole, 0).unwrap();
    let calls = (disk.calls().len() - before) as u64;
    let mut complete = 0;
    // Random choices differ by seed.
    let survivals = [Survival::Nothing, Survival::Everything].into_iter().chain([Survival::Random; 50]);
    let cases = (1..=calls + 1).flat_map(|nth| (0..).zip(survivals.clone()).map(move |case| (nth, case)));
    for (nth, (seed, survival)) in cases {
        let (disk, target) = target(seed);
        disk.inject(Fault::fail_all(Failure::Io).at(nth).onwards());
        let written = source.back_up(&target, 0);
        disk.clear_faults();
        disk.power_loss_keeping(survival);

        match put_back(&target, "/restored") {
            Ok(_) => {
                source.is_restored(&disk, "/restored");
                complete += 1;
            }
            Err(error) => assert!(written.is_err() && error.to_string().contains("backup.json"), "{error}"),
        }
    }
    assert!(complete >= 3, "without a fault it is complete");
}

/// Runs `work`, and returns true if it gets to this call for two segments while neither call ends.
fn overlaps(disk: &SimDisk, call: CallKind, work: impl FnOnce() + Send) -> bool {
    let (gate, began) = (Gate::new(), Instant::now());
    disk.clear_faults();
    disk.inject(Fault::hold(call, &gate).named("*0001.log"));
    disk.inject(Fault::hold(call, &gate).named("*0002.log"));
    thread::scope(|scope| {
        scope.spawn(work);
        while gate.arrived() < 2 && began.elapsed() < Duration::from_secs(30) {
            thread::yield_now();
        }
        let arrived = gate.arrived();
        gate.open();
        arrived == 2
    })
}

#[test]
fn a_small_file_does_not_wait_for_the_one_before_it() {
    let (source, (disk, target)) = (Source::new(), target(1));

    assert!(overlaps(&disk, CallKind::SyncData, || _ = source.back_up(&target, 0).unwrap()));
    assert!(overlaps(&disk, CallKind::SyncData, || _ = put_back(&target, "/restored").unwrap()));
    assert!(overlaps(&disk, CallKind::Remove, || clean_up(&target)));

    assert!(target.disk.list(&target.dir).unwrap().is_empty());
    source.is_restored(&disk, "/restored");
}

#[test]
fn a_full_target_fails_the_backup_alone() {
    let source = Source::new();
    let (disk, target) = target(1);
    disk.set_capacity(Some(9000));

    let full = source.back_up(&target, 0).unwrap_err();

    assert_eq!(full.kind(), io::ErrorKind::StorageFull);
    assert!(full.to_string().contains("topics/orders/p00000/"), "{full}");
    source.store.snapshot().unwrap();
}

#[test]
fn a_backup_on_the_disk_of_the_broker_leaves_room() {
    let source = Source::new();
    let (disk, target) = target(1);
    disk.set_capacity(Some(1 << 20));

    let full = source.back_up(&target, (1 << 20) - 9000).unwrap_err();

    assert!(full.to_string().contains("space for the broker"), "{full}");
    assert!(disk.used_bytes() < 16_000);
}

#[test]
fn a_damaged_backup_is_not_restored() {
    let source = Source::new();
    let (disk, target) = target(1);
    source.back_up(&target, 0).unwrap();
    let path = "/backup/data/topics/orders/p00000/00000000000000000001.log";
    disk.alter(path, |bytes| bytes[700] ^= 1);
    let damaged = put_back(&target, "/restored").unwrap_err().to_string();
    assert!(damaged.contains("00000000000000000001.log: the backup is damaged"), "{damaged}");

    disk.alter(path, |bytes| bytes.truncate(700));
    let damaged = put_back(&target, "/again").unwrap_err().to_string();
    assert!(damaged.contains("has 700 bytes"), "{damaged}");
}

/// Changes the manifest, which stays JSON.
fn edit_manifest(disk: &SimDisk, edit: impl FnOnce(&mut serde_json::Value)) {
    disk.alter("/backup/backup.json", |bytes| {
        let mut manifest = serde_json::from_slice(bytes).unwrap();
        edit(&mut manifest);
        *bytes = serde_json::to_vec_pretty(&manifest).unwrap();
    });
}

#[test]
fn a_manifest_that_has_lost_an_entry_is_refused() {
    let source = Source::new();
    for list in ["files", "dirs", "topics"] {
        let (disk, target) = target(1);
        source.back_up(&target, 0).unwrap();
        edit_manifest(&disk, |_| ());
        put_back(&target, "/formatted").unwrap();

        edit_manifest(&disk, |manifest| drop(manifest[list].as_array_mut().unwrap().pop()));

        let refused = put_back(&target, "/restored").unwrap_err().to_string();
        assert!(refused.contains("backup.json: the backup is damaged"), "{list}: {refused}");
    }
}

#[test]
fn the_checksum_of_a_manifest_covers_fields_that_this_version_does_not_know() {
    let (disk, _) = target(1);
    let text = r#"{"format":1,"narad":"9.0.0","taken_at_ms":1,"topics":[],"dirs":[],"files":[],"later":true,
        "sha256":"81da9473e460c89c68b64334c69b164775864d577e7af9b3b20aebf6779268bc"}"#;
    disk.plant("/backup/backup.json", text);

    assert_eq!(Manifest::read(&disk, Path::new("/backup")).unwrap().taken_at_ms, 1);
}

#[test]
fn an_older_manifest_has_no_checksum_and_is_compared_with_the_files() {
    let source = Source::new();
    let (disk, target) = target(1);
    let lost = source.back_up(&target, 0).unwrap().files.pop().unwrap().path;
    edit_manifest(&disk, |manifest| drop(manifest.as_object_mut().unwrap().remove("sha256").unwrap()));
    disk.plant("/backup/data/topics/.DS_Store", "of a file manager");
    put_back(&target, "/restored").unwrap();
    source.is_restored(&disk, "/restored");

    edit_manifest(&disk, |manifest| drop(manifest["files"].as_array_mut().unwrap().pop()));

    let refused = put_back(&target, "/again").unwrap_err().to_string();
    assert!(refused.contains(&format!("the backup is damaged: {lost} is not listed")), "{refused}");
}

#[test]
fn damage_in_a_linked_segment_is_found_by_the_checksums_of_its_frames() {
    let segment = "topics/orders/p00000/00000000000000000001.log";
    let damages: [fn(&mut Vec<u8>); 3] =
        [|bytes| bytes[700] ^= 1, |bytes| bytes[0] ^= 1, |bytes| bytes.fill(0)];
    for damage in damages {
        let source = Source::new();
        let target = BackupDir { disk: Arc::new(source.disk.clone()), dir: "/backup".into(), can_link: true };
        let manifest = source.back_up(&target, 0).unwrap();
        let damaged_in = |to: &str| {
            put_back(&target, to).unwrap();
            damaged_segments(&manifest, |_| true, &source.disk, Path::new(to)).unwrap()
        };
        assert_eq!(damaged_in("/whole"), [""; 0]);

        source.disk.alter(Path::new("/backup/data").join(segment), damage);

        assert_eq!(damaged_in("/damaged"), [segment]);
    }
}

#[test]
fn a_manifest_cannot_lead_out_of_the_directory() {
    let (disk, target) = target(1);
    for path in ["../x", "/etc/x", "a/../../x", ""] {
        let mut manifest = Manifest::new(0, Vec::new());
        manifest.dirs.push(path.to_owned());
        disk.plant("/backup/backup.json", serde_json::to_vec(&manifest).unwrap());
        let refused = Manifest::read(&*target.disk, &target.dir).unwrap_err().to_string();
        assert!(refused.contains("is not below the data directory"), "{refused}");
    }
}

#[test]
fn a_backup_can_be_cancelled() {
    let source = Source::new();
    let progress = Progress::default();
    progress.is_cancelled.store(true, Relaxed);
    let about = Manifest::new(0, Vec::new());
    let (_, target) = target(1);
    target.claim().unwrap();
    let cancelled = write(source.store.snapshot().unwrap(), about, &target, 0, &progress).unwrap_err();
    assert!(cancelled.to_string().contains("shutting down"), "{cancelled}");
}

#[test]
fn one_of_two_brokers_gets_a_directory_that_both_have_found_empty() {
    let (_, target) = target(1);
    target.claim().unwrap();

    let refused = target.claim().unwrap_err();

    assert!(refused.to_string().contains("it has files"), "{refused}");
}
