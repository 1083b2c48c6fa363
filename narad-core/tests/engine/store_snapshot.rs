//! A snapshot of the data directory is what a `kill -9` would have left at one instant, whatever changes while it is
//! read.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

use narad_core::{
    disk::{Disk, File, OpenMode},
    format::{Batch, Offset},
    internal::{
        FileExt, Snapshot,
        testkit::{CallKind, Fault, Gate, seed},
    },
    store::{Store, StoreOptions},
    testkit::{SimDisk, Survival},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use crate::store_support::{Bench, DATA, TakeAll, p, position, set_retention, topic};

const ROUNDS: u64 = 300;

type Files = BTreeMap<PathBuf, Vec<u8>>;

/// Returns the files of the data directory, except the lock.
fn files_of(disk: &SimDisk) -> Files {
    let below = disk.paths().into_iter().filter(|path| path.starts_with(DATA) && !path.ends_with("LOCK"));
    below.map(|path| (path.strip_prefix(DATA).unwrap().to_owned(), disk.contents(&path).unwrap())).collect()
}

/// Reads the snapshot, with a step of `meanwhile` before each read.
fn read(snapshot: &Snapshot, rng: &mut StdRng, mut meanwhile: impl FnMut(&mut StdRng)) -> io::Result<Files> {
    let mut files = Files::new();
    for file in snapshot.files() {
        meanwhile(rng);
        let mut content = Vec::new();
        let mut reader = snapshot.open(file)?;
        loop {
            meanwhile(rng);
            let mut buf = vec![0; rng.random_range(1..3000)];
            let read = reader.read(&mut buf)?;
            if read == 0 {
                break;
            }
            content.extend_from_slice(&buf[..read]);
        }
        assert_eq!(content.len() as u64, file.len());
        files.insert(file.path().to_owned(), content);
    }
    Ok(files)
}

fn check_same(found: &Files, expected: &Files) {
    assert_eq!(found.keys().collect::<Vec<_>>(), expected.keys().collect::<Vec<_>>(), "the names");
    for (path, content) in expected {
        assert!(found[path] == *content, "{} differs", path.display());
    }
}

/// Files that change at random, through the disk of a runtime.
struct Changes {
    disk: Arc<dyn Disk>,
    sim: SimDisk,
    open: Vec<Box<dyn File>>,
}

impl Changes {
    fn step(&mut self, rng: &mut StdRng) {
        let dirs = ["one", "two", "one/deep"].map(|dir| Path::new(DATA).join("topics").join(dir));
        let dir = dirs.choose(rng).unwrap();
        let (path, other) = (dir.join(format!("f{}", rng.random_range(0..4))), dirs.choose(rng).unwrap());
        match rng.random_range(0..12) {
            0 => _ = self.disk.create_dir(dir),
            1 | 2 => self.open.extend(self.disk.open(&path, OpenMode::CreateNew)),
            3 => self.open.extend(self.disk.open(&path, OpenMode::ReadWrite)),
            4 => _ = self.disk.remove_file(&path),
            5 => _ = self.disk.rename(&path, &other.join(format!("f{}", rng.random_range(0..4)))),
            6 if rng.random_ratio(1, 4) => _ = self.disk.rename(dir, other),
            7 if self.open.len() > 6 => drop(self.open.swap_remove(rng.random_range(0..6))),
            8 => {
                if let Some(file) = self.open.choose(rng) {
                    file.set_len(rng.random_range(0..200_000)).unwrap();
                }
            }
            _ => {
                if let Some(file) = self.open.choose(rng) {
                    let byte = if rng.random_ratio(1, 3) { 0 } else { rng.random() };
                    let at = rng.random_range(0..150_000);
                    file.write_all_at(&vec![byte; rng.random_range(1..20_000)], at).unwrap();
                }
            }
        }
    }
}

#[test]
fn a_snapshot_is_the_directory_at_one_instant() {
    let first = seed();
    for seed in (0..ROUNDS).map(|round| first.wrapping_add(round)) {
        let (bench, mut rng) = (Bench::new(seed), StdRng::seed_from_u64(seed));
        let runtime = bench.runtime();
        let store = Store::open(&runtime, Path::new(DATA), StoreOptions::default()).unwrap();
        let mut changes =
            Changes { disk: Arc::clone(runtime.disk()), sim: bench.disk.clone(), open: Vec::new() };
        for _ in 0..rng.random_range(0..80) {
            changes.step(&mut rng);
        }

        let snapshot = store.snapshot().unwrap();
        let expected = files_of(&changes.sim.fork());
        let found = read(&snapshot, &mut rng, |rng| changes.step(rng)).unwrap();

        check_same(&found, &expected);
        drop(snapshot);
        drop(changes);
        assert_eq!(bench.disk.open_files(), 1, "only the lock stays open");
    }
}

#[test]
fn a_snapshot_has_what_was_committed_before() {
    let first = seed();
    for seed in (0..ROUNDS / 3).map(|round| first.wrapping_add(round)) {
        let (bench, mut rng) = (Bench::new(seed), StdRng::seed_from_u64(seed));
        let store = bench.open();
        let mut spec = topic("orders", 7);
        spec.segment_bytes = 3000;
        let (mut committed, mut settled) = ([0u64; 3], [None::<u64>; 3]);
        let mut step = |rng: &mut StdRng| {
            let partition = rng.random_range(0..3u32);
            let index = partition as usize;
            match rng.random_range(0..10) {
                0 => bench.ticks(&store, 1),
                1 if committed[index] > 0 => {
                    settled[index] = settled[index].max(Some(rng.random_range(0..committed[index])));
                    store.record_position(&spec, p(partition), position(settled[index], &[]));
                }
                2 if rng.random_ratio(1, 5) => set_retention(&store, &spec, Arc::new(TakeAll)),
                _ => {
                    let payload = format!("{partition}/{}", committed[index]);
                    let log = store.log(&spec, p(partition)).unwrap();
                    committed[index] =
                        log.commit(Batch::of(b"", payload.repeat(40).as_bytes())).unwrap().end.get();
                }
            }
            committed
        };
        for _ in 0..rng.random_range(1..60) {
            step(&mut rng);
        }
        let committed = step(&mut rng);

        let snapshot = store.snapshot().unwrap();
        let expected = files_of(&bench.disk.fork());
        let found = read(&snapshot, &mut rng, |rng| _ = step(rng)).unwrap();

        check_same(&found, &expected);
        let copy = Bench::new(seed);
        for dir in snapshot.dirs() {
            copy.disk.plant_dir(Path::new(DATA).join(dir));
        }
        for (path, content) in found {
            copy.disk.plant(Path::new(DATA).join(path), content);
        }
        let restored = copy.open();
        for (partition, end) in (0..3).zip(committed).filter(|(_, end)| *end > 0) {
            let log = restored.log(&spec, p(partition)).unwrap();
            assert_eq!(log.high_watermark().get(), end, "partition {partition}");
            for offset in log.oldest_offset().get()..end {
                let record = log.read(Offset::new(offset).unwrap()).unwrap();
                assert!(record.payload.starts_with(format!("{partition}/{offset}").as_bytes()));
            }
        }
    }
}

#[test]
fn a_sealed_segment_never_changes_again() {
    let bench = Bench::new(1);
    let store = bench.open();
    let mut spec = topic("orders", 7);
    spec.segment_bytes = 1000;
    let log = store.log(&spec, p(0)).unwrap();
    let commit = || (0..40).for_each(|_| _ = log.commit(Batch::of(b"", &[b'x'; 100])).unwrap());
    commit();

    let snapshot = store.snapshot().unwrap();
    let sealed: Vec<_> = snapshot.files().iter().filter(|file| file.is_sealed()).collect();
    assert!(sealed.len() > 2);
    let links = Path::new("/links");
    bench.disk.create_dir(links).unwrap();
    for (number, file) in sealed.iter().enumerate() {
        snapshot.link(file, &links.join(number.to_string())).unwrap();
    }
    let linked = |disk: &SimDisk| -> Vec<_> {
        (0..sealed.len()).map(|number| disk.contents(links.join(number.to_string())).unwrap()).collect()
    };
    let then = linked(&bench.disk);

    commit();
    log.close().unwrap();
    set_retention(&store, &spec, Arc::new(TakeAll));
    bench.ticks(&store, 700);
    store.delete_topic("orders", spec.incarnation).unwrap();
    bench.ticks(&store, 20);
    assert!(bench.names("/data/topics").is_empty());
    assert!(linked(&bench.disk) == then);
}

/// The store frees the space of deleted segments in steps, by truncating them.
#[test]
fn a_large_segment_that_retention_deletes_is_still_in_the_snapshot() {
    let bench = Bench::new(1);
    let store = bench.open();
    let mut spec = topic("orders", 7);
    spec.segment_bytes = 3 << 20;
    let log = store.log(&spec, p(0)).unwrap();
    (0..9).for_each(|_| _ = log.commit(Batch::of(b"", &[b'x'; 1_000_000])).unwrap());

    let snapshot = store.snapshot().unwrap();
    let expected = files_of(&bench.disk.fork());
    set_retention(&store, &spec, Arc::new(TakeAll));
    bench.ticks(&store, 700);
    assert!(files_of(&bench.disk).len() < expected.len(), "a segment is deleted");
    let held = bench.disk.used_bytes();
    let found = read(&snapshot, &mut StdRng::seed_from_u64(1), |_| {}).unwrap();

    check_same(&found, &expected);
    assert!(bench.disk.used_bytes() < held - (3 << 20), "its space is free once it is read");
}

/// A write that began before the snapshot could otherwise be in it by half.
#[test]
fn a_snapshot_waits_for_the_changes_under_way() {
    let bench = Bench::new(1);
    let store = bench.open();
    let spec = topic("orders", 7);
    let log = store.log(&spec, p(0)).unwrap();
    let gate = Gate::new();
    bench.disk.inject(Fault::hold(CallKind::Write, &gate).named("*.log"));
    let writer = thread::spawn(move || log.commit(Batch::of(b"", b"under way")).unwrap());
    gate.wait_for(1);

    let refused = store.snapshot().unwrap_err().to_string();
    assert!(refused.contains("does not end"), "{refused}");
    gate.open();
    writer.join().unwrap();
    let snapshot = store.snapshot().unwrap();
    let files = read(&snapshot, &mut StdRng::seed_from_u64(1), |_| {}).unwrap();
    let segment = files.iter().find(|(path, _)| path.extension().is_some_and(|name| name == "log")).unwrap();
    assert!(segment.1.windows(9).any(|part| part == b"under way"));
}

/// narad-bucket removes the marker on the disk below the runtime.
#[test]
fn a_snapshot_keeps_the_marker_of_a_topic_that_moves_to_a_bucket() {
    let (bench, marker) = (Bench::new(1), Path::new("/data/topics/t/NOT-IN-BUCKET"));
    let store = bench.open();
    bench.disk.create_dir(marker.parent().unwrap()).unwrap();
    bench.disk.open(marker, OpenMode::CreateNew).unwrap().write_all_at(b"local", 0).unwrap();

    let (snapshot, expected) = (store.snapshot().unwrap(), files_of(&bench.disk));
    bench.disk.remove_file(marker).unwrap();

    check_same(&read(&snapshot, &mut StdRng::seed_from_u64(1), |_| {}).unwrap(), &expected);
}

#[test]
fn there_is_one_snapshot_at_a_time() {
    let bench = Bench::new(1);
    let store = bench.open();
    let snapshot = store.snapshot().unwrap();
    let refused = store.snapshot().unwrap_err().to_string();
    assert!(refused.contains("busy"), "{refused}");
    drop(snapshot);
    store.snapshot().unwrap();
}

/// The snapshot keeps removed files, so retention frees no space. On a full disk, messages come first.
#[test]
fn on_a_full_disk_the_snapshot_gives_way() {
    let bench = Bench::new(1);
    let runtime = bench.runtime();
    let store = Store::open(&runtime, Path::new(DATA), StoreOptions::default()).unwrap();
    let (disk, old, new) = (runtime.disk(), Path::new("/data/old"), Path::new("/data/new"));
    let file = disk.open(old, OpenMode::CreateNew).unwrap();
    file.write_all_at(&[7; 500_000], 0).unwrap();
    drop(file);
    bench.disk.set_capacity(Some(bench.disk.used_bytes() + 1000));

    let snapshot = store.snapshot().unwrap();
    disk.remove_file(old).unwrap();
    let file = disk.open(new, OpenMode::CreateNew).unwrap();
    file.write_all_at(&[8; 400_000], 0).unwrap();

    let given_up = read(&snapshot, &mut StdRng::seed_from_u64(1), |_| {}).unwrap_err().to_string();
    assert!(given_up.contains("the disk is full"), "{given_up}");
}

/// Without a bound, a target that hangs would take all memory and all descriptors.
#[test]
fn a_snapshot_that_is_not_read_keeps_a_bounded_part() {
    let bench = Bench::new(1);
    let runtime = bench.runtime();
    let store = Store::open(&runtime, Path::new(DATA), StoreOptions::default()).unwrap();
    let disk = runtime.disk();
    let paths: Vec<_> = (0..300).map(|number| PathBuf::from(format!("/data/{number}"))).collect();
    for path in &paths {
        disk.open(path, OpenMode::CreateNew).unwrap().write_all_at(&[7; 70_000], 0).unwrap();
    }
    let before = bench.disk.open_files();

    let snapshot = store.snapshot().unwrap();
    for (removed, path) in (1..).zip(&paths) {
        disk.remove_file(path).unwrap();
        assert!(bench.disk.open_files() <= before + removed.min(256));
    }
    assert_eq!(bench.disk.open_files(), before, "everything is closed once it is given up");
    assert!(snapshot.check().unwrap_err().to_string().contains("too slow"));
}

/// An atomic snapshot of the file system, such as one of LVM, btrfs or ZFS, has what a power loss would leave at that
/// instant.
#[test]
fn an_atomic_snapshot_of_the_file_system_has_every_committed_message() {
    let first = seed();
    for seed in (0..ROUNDS).map(|round| first.wrapping_add(round)) {
        let (bench, mut rng) = (Bench::new(seed), StdRng::seed_from_u64(seed));
        let store = bench.open();
        let mut spec = topic("orders", 7);
        spec.segment_bytes = 3000;
        let mut committed = [0u64; 3];
        for _ in 0..rng.random_range(1..40) {
            let partition = rng.random_range(0..3u32);
            let log = store.log(&spec, p(partition)).unwrap();
            committed[partition as usize] = log.commit(Batch::of(b"", &[b'x'; 200])).unwrap().end.get();
        }

        let copy = Bench { disk: bench.disk.fork(), clock: bench.clock.clone() };
        copy.disk.power_loss_keeping(Survival::Random);

        let restored = copy.open();
        for (partition, end) in (0..3).zip(committed).filter(|(_, end)| *end > 0) {
            assert_eq!(restored.log(&spec, p(partition)).unwrap().high_watermark().get(), end);
        }
    }
}
