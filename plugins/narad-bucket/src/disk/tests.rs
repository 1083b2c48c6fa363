//! What the tests of a directory in a bucket share, and the tests of a start.

mod added_folders;
mod checkpoint;
mod costs;
mod hand_overs;
mod histories;
mod large_files;
mod local_copies;
mod losses;
mod reading_ahead;
mod rebuilds;
mod scrubs;
mod syncs;
mod troubles;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    env, io,
    panic::{RefUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    rc::Rc,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use narad_core::{
    disk::{Disk, File, OpenMode},
    internal::{
        FileExt,
        testkit::{CallKind, Failure, Fault, scaled},
    },
    testkit::SimDisk,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::{
    task::LocalSet,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    BucketDisk, Local, Opening, file::OpenFile, inventory::BOOT_ID, snapshot, state::Shared, tree::Name,
};
use crate::{
    Error, Options,
    testkit::{Faults, Limits, SimBucket},
};

pub(super) const DIR: &str = "/data";

/// The content of each file; `None` for a directory.
type Directory = BTreeMap<String, Option<Vec<u8>>>;

/// The reference model that the directory is checked against.
#[derive(Default)]
struct Truth {
    /// The directory before the change with this number.
    before: BTreeMap<u64, Directory>,
    /// The number of the change after the last one that a sync has promised.
    promised: u64,
    /// The session of the owner.
    owner: u64,
    /// For each older owner, how many changes the next one has found.
    ends: BTreeMap<u64, u64>,
    counts: Counts,
}

/// Event counters. They prove that the test actually hit faults.
#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    changes: usize,
    syncs: usize,
    checkpoints: usize,
    kept: usize,
    fetched: usize,
    looks: usize,
    reads: usize,
    repairs: u64,
}

/// Segments may end in zeros that are not part of them.
fn normal(path: &str, mut content: Vec<u8>) -> Vec<u8> {
    if path.ends_with(".log") {
        content.truncate(content.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1));
    }
    content
}

/// Reads a file as a user of the disk does.
pub(super) async fn content_of(shared: &Arc<Shared>, file: u64) -> io::Result<Vec<u8>> {
    let (file, mut content) = (OpenFile::open(shared, file, OpenMode::Read)?, Vec::new());
    loop {
        let mut buf = vec![0; content.len().clamp(50, 100_000)];
        match file.read(&mut buf, content.len() as u64).await? {
            0 => return Ok(content),
            read => content.extend(&buf[..read]),
        }
    }
}

async fn directory_of(shared: &Arc<Shared>) -> io::Result<Directory> {
    let names: Vec<(String, Name)> =
        shared.state.lock().tree.names().map(|(path, name)| (path.to_owned(), name)).collect();
    let mut directory = Directory::new();
    for (path, name) in names {
        let content = match name {
            Name::File(file) => Some(normal(&path, content_of(shared, file).await?)),
            Name::Dir => None,
        };
        directory.insert(path, content);
    }
    Ok(directory)
}

fn path(name: &str) -> PathBuf {
    Path::new(DIR).join(name)
}

fn create(owned: &BucketDisk, name: &str, content: &[u8]) {
    owned.open(&path(name), OpenMode::CreateNew).unwrap().write_all_at(content, 0).unwrap();
}

async fn start(disk: &SimDisk, bucket: &SimBucket, options: Options) -> Result<Arc<Shared>, Error> {
    let local = Local { disk: Arc::new(disk.process()), dir: DIR.into() };
    Shared::open(Opening::prepare(local, Arc::new(bucket.clone()), &"a".into(), options).await?).await
}

pub(super) async fn own_directory(disk: &SimDisk, bucket: &SimBucket) -> Result<Arc<Shared>, Error> {
    start(disk, bucket, Options::default()).await
}

/// Returns an owner for which the test sends the changes and makes the checkpoints.
async fn owner(disk: &SimDisk, bucket: &SimBucket) -> BucketDisk {
    BucketDisk { shared: own_directory(disk, bucket).await.unwrap(), tasks: Vec::new() }
}

/// Returns an owner on a new disk that does both by itself.
async fn open_with(bucket: &SimBucket, options: Options) -> BucketDisk {
    BucketDisk::start(start(&SimDisk::new(0), bucket, options).await.unwrap())
}

/// Takes the directory over, and checks what is there.
async fn take_over(disk: &SimDisk, bucket: &SimBucket, truth: &RefCell<Truth>) -> Result<BucketDisk, Error> {
    let shared = own_directory(disk, bucket).await?;
    let kept = shared.state.lock().tree.files().filter(|(_, file)| file.copy.is_some()).count();
    let found =
        directory_of(&shared).await.map_err(|source| Error::Directory { path: DIR.into(), source })?;
    let (next, session) = (shared.state.lock().next, shared.log.session());
    let mut truth = truth.borrow_mut();
    if truth.owner > session {
        // A later owner was faster.
        return Err(Error::Replaced);
    }
    assert!(next >= truth.promised, "{next} changes were found, and {} were promised", truth.promised);
    let expected = truth.before.range(..=next).next_back().map(|(_, directory)| directory.clone());
    let expected = expected.unwrap_or_default();
    for path in expected.keys().chain(found.keys()) {
        assert_eq!(found.get(path), expected.get(path), "{path} after {next} changes, session {session}");
    }
    truth.before.split_off(&(next + 1));
    truth.before.insert(next, expected);
    let older = std::mem::replace(&mut truth.owner, session);
    truth.ends.insert(older, next);
    truth.counts.kept += kept;
    Ok(BucketDisk { shared, tasks: Vec::new() })
}

/// Reads the bucket while its owner runs, and checks the content.
async fn look(bucket: &SimBucket, truth: &RefCell<Truth>) -> Result<(), Error> {
    let (log, found) = snapshot::read(Arc::new(bucket.clone()), &"a".into()).await?;
    let expected = truth.borrow().before.range(..=found.next).next_back().map(|(_, last)| last.clone());
    let expected = expected.unwrap_or_default();
    assert!(found.tree.names().map(|(path, _)| path).eq(expected.keys()), "after {} changes", found.next);
    for (_, file) in found.tree.files() {
        match log.read_extents(0..file.len, file.extents.iter().cloned().collect()).await {
            Ok(content) => assert_eq!(Some(normal(&file.path, content.bytes.to_vec())), expected[&file.path]),
            Err(error) => assert!(is_from_the_bucket(&error), "{error}"),
        }
    }
    truth.borrow_mut().counts.looks += 1;
    Ok(())
}

/// Returns true if a read has failed because the bucket refuses, or because another process has deleted an object.
fn is_from_the_bucket(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StaleNetworkFileHandle | io::ErrorKind::HostUnreachable)
}

/// Returns true if a start has failed because the bucket lacks an object.
pub(super) fn is_from_a_loss(error: &Error) -> bool {
    error.to_string().contains("cannot replace it")
}

/// Makes local copies of all files, and returns how many there were to make.
async fn fetch_all(shared: &Shared) -> usize {
    let missing: Vec<u64> = {
        let state = shared.state.lock();
        state.tree.files().filter(|(_, file)| file.copy.is_none()).map(|(number, _)| number).collect()
    };
    for &file in &missing {
        while shared.fetch(file).await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
    }
    missing.len()
}

/// Makes a checkpoint, and deletes what it supersedes.
async fn checkpoint(shared: &Arc<Shared>) -> Result<(), Error> {
    shared.checkpoint().await?;
    shared.clean_up().await
}

/// Runs a history for one in `every` of 1,000 seeds, or of `NARAD_CASES`, or only for `NARAD_SEED`.
/// Without `NARAD_ALL_SEEDS`, stops after a quarter of the 1,000 as soon as the results are enough for the test.
pub(super) fn for_seeds<T>(
    every: u64,
    history: impl Fn(u64) -> T + RefUnwindSafe,
    is_enough: fn(&[T]) -> bool,
) -> Vec<T> {
    let number = |name: &str| env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let cases = number("NARAD_CASES").unwrap_or(1000).div_ceil(every);
    let least = number("NARAD_CASES").unwrap_or(scaled(1000)).div_ceil(every);
    let run =
        |seed| catch_unwind(|| history(seed)).unwrap_or_else(|_| panic!("repeat it with NARAD_SEED={seed}"));
    let mut results = Vec::new();
    for seed in number("NARAD_SEED").map_or(0..cases, |seed| seed..seed + 1) {
        results.push(run(seed));
        if seed + 1 >= least && is_enough(&results) {
            break;
        }
    }
    results
}

/// Runs a test in one thread, with simulated time.
pub(super) fn simulate<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(test)
}

/// Returns a bucket with one segment, which is too large to be fetched at the start, and its content.
async fn with_a_segment() -> (SimBucket, Vec<u8>) {
    let (disk, bucket) = (SimDisk::new(0), SimBucket::new(0, Faults::default()));
    let content: Vec<u8> = (1..=250).cycle().take(400_000).collect();
    let owned = owner(&disk, &bucket).await;
    create(&owned, "0.log", &content);
    owned.shared.send().await.unwrap();
    checkpoint(&owned.shared).await.unwrap();
    (bucket, content)
}

async fn segment(shared: &Arc<Shared>) -> Vec<u8> {
    directory_of(shared).await.unwrap().remove("0.log").flatten().unwrap()
}

#[tokio::test(start_paused = true)]
async fn sh_02_a_local_copy_that_a_power_loss_has_damaged_is_not_served() {
    let (bucket, content) = with_a_segment().await;
    for seed in 0..50 {
        let disk = SimDisk::new(seed);
        fetch_all(&own_directory(&disk, &bucket).await.unwrap()).await;
        disk.power_loss();
        assert!(segment(&own_directory(&disk, &bucket).await.unwrap()).await == content, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn sh_02_a_start_that_was_interrupted_can_be_repeated() {
    let (bucket, content) = with_a_segment().await;
    let disk = SimDisk::new(0);
    // The second write to the file is the last step of a start.
    disk.inject(Fault::fail(CallKind::Write, Failure::Io).named("BUCKET").at(2));
    assert!(own_directory(&disk, &bucket).await.is_err());
    // An entry of the directory, as a start leaves it.
    disk.plant(Path::new(DIR).join("0.log"), "");
    disk.crash_process();
    assert!(segment(&own_directory(&disk, &bucket).await.unwrap()).await == content);
}

#[test]
fn sh_02_a_power_loss_does_not_bring_back_what_a_start_has_removed() {
    for seed in 0..20 {
        simulate(async {
            let bucket = SimBucket::new(seed, Faults::default());
            let (first, second) = (SimDisk::new(seed), SimDisk::new(seed));
            for (disk, content) in [(&first, [1; 9]), (&second, [2; 9])] {
                let owned = owner(disk, &bucket).await;
                if owned.shared.find("0.log").is_some() {
                    owned.remove_file(&path("0.log")).unwrap();
                    owned.shared.send().await.unwrap();
                }
                create(&owned, "0.log", &content);
                owned.shared.checkpoint().await.unwrap();
                disk.sync_dir(Path::new(DIR)).unwrap();
            }
            own_directory(&first, &bucket).await.unwrap();
            first.power_loss();

            let last = own_directory(&first, &bucket).await.unwrap();

            assert_eq!(directory_of(&last).await.unwrap()["0.log"], Some(vec![2; 9]), "{seed}");
        });
    }
}
