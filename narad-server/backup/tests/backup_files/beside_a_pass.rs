//! A pass of compaction does not wait for a backup. The backup has the log as it was at one instant of the pass.

use std::sync::Mutex;

use narad_core::{
    format::{Offset, RecordRef},
    internal::Snapshot,
    log::{Log, LogOptions},
    plugin::{CompactionPolicy, CompactionView, Role},
};

use super::*;

const KEYS: [&str; 8] = ["trimmed", "a", "b", "a", "c", "b", "a", "d"];
const LATEST: [u64; 4] = [4, 5, 6, 7];

/// Keeps the latest record of each key. Takes a snapshot when it is asked for the nth time.
#[derive(Debug)]
struct Interrupting {
    store: Store,
    calls_left: Mutex<Option<usize>>,
    taken: Mutex<Option<Snapshot>>,
}

impl CompactionPolicy for Interrupting {
    fn name(&self) -> &str {
        "interrupting"
    }

    fn role<'r>(&self, record: RecordRef<'r>) -> Role<'r> {
        let mut left = self.calls_left.lock().unwrap();
        if *left == Some(0) {
            *self.taken.lock().unwrap() = Some(self.store.snapshot().unwrap());
        }
        *left = left.and_then(|left| left.checked_sub(1));
        Role::State(record.key.into())
    }

    fn decide(&self, _: &CompactionView<'_>) -> Option<Offset> {
        None
    }
}

fn runtime(disk: &SimDisk) -> Runtime {
    Runtime::driven_by_hand(Arc::new(disk.clone()), Arc::new(ManualClock::new()))
}

/// Returns a trimmed log with two records in each segment. A snapshot holds such large segments open.
fn filled(disk: &SimDisk, snapshot_at: Option<usize>) -> (Log, Arc<Interrupting>) {
    let store = Store::open(&runtime(disk), Path::new(DATA), StoreOptions::with_metadata()).unwrap();
    let mut spec = TopicSpec::new("orders", Incarnation::new(7), 1, Arc::new(Verbatim));
    spec.segment_bytes = 70_000;
    let log = store.log(&spec, PartitionId(0)).unwrap();
    for (offset, key) in (1..).zip(KEYS) {
        log.commit(Batch::of(key.as_bytes(), &vec![offset; 40_000])).unwrap();
    }
    log.trim(1.into()).unwrap();
    let policy = Arc::new(Interrupting { store, calls_left: snapshot_at.into(), taken: None.into() });
    log.set_compaction(Some(Arc::<Interrupting>::clone(&policy))).unwrap();
    (log, policy)
}

fn offsets(log: &Log) -> Vec<u64> {
    let records = log.records(log.oldest_offset()).map(Result::unwrap);
    let checked =
        records.inspect(|record| assert!(record.payload == vec![record.offset.get() as u8 + 1; 40_000]));
    checked.map(|record| record.offset.get()).collect()
}

/// Writes the backup on the broker's disk, restores it, and opens its log.
fn restored(disk: &SimDisk, snapshot: Snapshot, can_link: bool) -> (Manifest, Log) {
    let target = BackupDir { disk: Arc::new(disk.clone()), dir: "/backup".into(), can_link };
    disk.create_dir_all_durable(&target.dir).unwrap();
    target.claim().unwrap();
    let manifest = write(snapshot, Manifest::new(0, Vec::new()), &target, 0, &Progress::default()).unwrap();
    put_back(&target, "/restored").unwrap();
    assert_eq!(damaged_segments(&manifest, |_| true, disk, Path::new("/restored")).unwrap(), [""; 0]);
    let options = LogOptions::new("orders", Arc::new(Verbatim));
    (manifest, Log::open(&runtime(disk), Path::new("/restored/topics/orders/p00000"), options).unwrap())
}

fn has(manifest: &Manifest, end: &str) -> bool {
    manifest.files.iter().any(|file| file.path.ends_with(end))
}

#[test]
fn cp_46_a_backup_that_begins_within_a_pass_loses_nothing_and_has_nothing_that_was_removed_before() {
    let mut seen = Vec::new();
    let mut saw_unfinished = false;
    for step in 0.. {
        let disk = SimDisk::new(1);
        let (log, policy) = filled(&disk, Some(step));

        log.compact_all().unwrap();
        let Some(snapshot) = policy.taken.lock().unwrap().take() else { break };
        let (manifest, copy) = restored(&disk, snapshot, step % 2 == 0);

        let found = offsets(&copy);
        let before = seen.last().cloned().unwrap_or_else(|| Vec::from_iter(1..8));
        assert!(found.ends_with(&LATEST) && before.ends_with(&found), "step {step}: {found:?}");
        seen.push(found);
        saw_unfinished |= has(&manifest, ".tmp.log");
    }
    assert!(saw_unfinished);
}

#[test]
fn cp_46_replaced_segments_in_a_backup_bring_nothing_back() {
    let disk = SimDisk::new(1);
    let (log, policy) = filled(&disk, None);
    let fault = disk.inject(Fault::fail(CallKind::Remove, Failure::Io).named("*.log").onwards());
    log.compact_all().unwrap_err();
    disk.remove_fault(fault);
    let expected = offsets(&log);
    let snapshot = policy.store.snapshot().unwrap();

    log.compact_all().unwrap();
    let (manifest, copy) = restored(&disk, snapshot, true);

    assert!(has(&manifest, "/00000000000000000000.log") && expected.len() < 7);
    assert_eq!(offsets(&copy), expected);
}

#[test]
fn cp_46_a_backup_has_the_rewritten_segments_the_marks_and_the_start() {
    let disk = SimDisk::new(1);
    let (log, policy) = filled(&disk, None);
    log.compact_all().unwrap();

    let (manifest, copy) = restored(&disk, policy.store.snapshot().unwrap(), true);

    assert!(manifest.files.iter().any(|file| file.path.contains('-') && file.sha256.is_none()));
    assert!(has(&manifest, "/compaction") && has(&manifest, "/start"));
    assert_eq!((copy.oldest_offset().get(), offsets(&copy)), (1, LATEST.to_vec()));
}
