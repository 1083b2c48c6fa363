//! SH-01, SH-02, SH-05, SH-11: random histories of a directory. Its owners die, lose their disk or their power, are paused and are
//! replaced, on a bucket that misbehaves and a disk that damages their files. The next owner must find the directory as it
//! was after some change, with everything that a sync has promised. So must a process that reads the bucket meanwhile.

mod checkpoint;
mod costs;
mod local_copies;
mod troubles;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    env, io,
    panic::{RefUnwindSafe, catch_unwind},
    path::Path,
    rc::Rc,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use narad_core::{
    disk::{Disk, File, FileExt, OpenMode},
    testkit::{CallKind, Failure, Fault, SimDisk},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::{
    task::LocalSet,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{BucketDisk, Local, file::OpenFile, snapshot, state::Shared, tree::Name};
use crate::{
    Error, Options,
    testkit::{Faults, Limits, SimBucket},
};

const DIR: &str = "/data";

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

async fn own_directory(disk: &SimDisk, bucket: &SimBucket) -> Result<Arc<Shared>, Error> {
    let local = Local { disk: Arc::new(disk.process()), dir: DIR.into() };
    Shared::take_over(local, Arc::new(bucket.clone()), &"a".into(), Options::default()).await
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

/// Makes one random change.
fn change(disk: &BucketDisk, directory: &mut Directory, rng: &mut StdRng) -> io::Result<()> {
    let path = |name: &str| Path::new(DIR).join(name);
    let names: Vec<String> = directory.keys().cloned().collect();
    let files: Vec<&String> = names.iter().filter(|name| directory[*name].is_some()).collect();
    let dirs: Vec<&String> = names.iter().filter(|name| directory[*name].is_none()).collect();
    match rng.random_range(0..20) {
        0 => {
            let name = format!("d{}", rng.random_range(0..3));
            match disk.create_dir(&path(&name)) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => {
                    created?;
                    directory.insert(name, None);
                }
            }
        }
        1..4 => {
            let folder = dirs.choose(rng).map_or(String::new(), |dir| format!("{dir}/"));
            let name = *["0.log", "1.log", "state"].choose(rng).unwrap();
            let name = format!("{folder}{name}");
            match disk.open(&path(&name), OpenMode::CreateNew) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => {
                    created?;
                    directory.insert(name, Some(Vec::new()));
                }
            }
        }
        4 => {
            if let Some(name) = files.choose(rng) {
                disk.remove_file(&path(name))?;
                directory.remove(*name);
            }
        }
        5 => {
            if let Some(from) = names.choose(rng) {
                let to = format!(
                    "r{}{}",
                    rng.random_range(0..3),
                    if from.ends_with(".log") { ".log" } else { "" }
                );
                if !directory.contains_key(&to) {
                    disk.rename(&path(from), &path(&to))?;
                    let moved: Vec<String> = names
                        .iter()
                        .filter(|name| *name == from || name.starts_with(&format!("{from}/")))
                        .cloned()
                        .collect();
                    for name in moved {
                        let content = directory.remove(&name).unwrap();
                        directory.insert(format!("{to}{}", &name[from.len()..]), content);
                    }
                }
            }
        }
        6 => {
            if let Some(name) = files.choose(rng) {
                let content = directory.get_mut(*name).unwrap().as_mut().unwrap();
                let len = rng.random_range(0..=content.len());
                disk.open(&path(name), OpenMode::ReadWrite)?.set_len(len as u64)?;
                content.truncate(len);
                *content = normal(name, std::mem::take(content));
            }
        }
        7 => {
            if let Some(name) = files.iter().find(|name| name.ends_with(".log")) {
                let content = directory[*name].as_ref().unwrap();
                let zeros = vec![0; rng.random_range(1..20)];
                disk.open(&path(name), OpenMode::ReadWrite)?.write_at(&zeros, content.len() as u64)?;
            }
        }
        _ => {
            if let Some(name) = files.choose(rng) {
                let content = directory.get_mut(*name).unwrap().as_mut().unwrap();
                let new = vec![rng.random_range(1..=255); rng.random_range(1..20)];
                let at =
                    if name.ends_with(".log") { content.len() } else { rng.random_range(0..=content.len()) };
                disk.open(&path(name), OpenMode::ReadWrite)?.write_at(&new, at as u64)?;
                content.resize(content.len().max(at + new.len()), 0);
                content[at..at + new.len()].copy_from_slice(&new);
            }
        }
    }
    Ok(())
}

/// Makes a checkpoint, and deletes what it supersedes.
async fn checkpoint(shared: &Arc<Shared>) -> Result<(), Error> {
    shared.checkpoint().await?;
    shared.clean_up().await
}

/// One process: takes the directory over, changes it at random, and syncs its files.
async fn own(disk: SimDisk, bucket: SimBucket, truth: Rc<RefCell<Truth>>, mut rng: StdRng) {
    let damage = troubles::of_a_disk(disk.clone(), StdRng::seed_from_u64(rng.random()));
    tokio::select! {
        biased;
        () = damage => {}
        () = Box::pin(own_on(disk, bucket, truth, rng)) => {}
    }
}

async fn own_on(disk: SimDisk, bucket: SimBucket, truth: Rc<RefCell<Truth>>, mut rng: StdRng) {
    let owned = loop {
        match take_over(&disk, &bucket, &truth).await {
            Ok(owned) => break owned,
            Err(Error::Replaced) => return,
            Err(Error::Unavailable(_) | Error::Directory { .. }) => sleep(Duration::from_millis(100)).await,
            Err(error) => panic!("{error}"),
        }
    };
    let session = owned.shared.log.session();
    let sending = async {
        while !matches!(owned.shared.send().await, Err(Error::Replaced)) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    let mut checkpoint_rng = StdRng::seed_from_u64(rng.random());
    let checkpoints = async {
        loop {
            sleep(Duration::from_millis(checkpoint_rng.random_range(1..400))).await;
            if checkpoint_rng.random_bool(0.1) {
                _ = owned.shared.sweep().await;
            }
            match checkpoint(&owned.shared).await {
                Ok(()) => {
                    truth.borrow_mut().counts.checkpoints += 1;
                    if checkpoint_rng.random_bool(0.5) {
                        owned.shared.evict(0);
                    }
                }
                Err(Error::Replaced) => return,
                Err(Error::Unavailable(_) | Error::Unconfirmed { .. }) => {}
                Err(Error::Directory { source, .. }) if is_from_the_bucket(&source) => {}
                Err(error) => panic!("{error:?}"),
            }
        }
    };
    let changes = async {
        let mut directory =
            truth.borrow().before.last_key_value().map(|(_, last)| last.clone()).unwrap_or_default();
        loop {
            sleep(Duration::from_millis(rng.random_range(0..30))).await;
            if rng.random_bool(0.7) {
                let fetched = fetch_all(&owned.shared).await;
                truth.borrow_mut().counts.fetched += fetched;
            }
            match change(&owned, &mut directory, &mut rng) {
                Err(_) if owned.shared.state.lock().is_replaced => return,
                // The file has to be fetched first.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
                changed => changed.unwrap(),
            }
            let next = owned.shared.state.lock().next;
            if truth.borrow().owner == session {
                truth.borrow_mut().before.insert(next, directory.clone());
                truth.borrow_mut().counts.changes += 1;
            }
            if rng.random_bool(0.2) {
                match directory_of(&owned.shared).await {
                    Ok(found) => assert_eq!(found, directory, "the owner reads what it has not written"),
                    Err(error) => assert!(is_from_the_bucket(&error), "{error}"),
                }
                truth.borrow_mut().counts.reads += 1;
            }
            let mut truth = truth.borrow_mut();
            truth.counts.repairs += owned.shared.repairs.swap(0, Ordering::Relaxed);
            if rng.random_bool(0.3) {
                let name = directory.iter().find(|(_, content)| content.is_some()).map(|(name, _)| name);
                let Some(name) = name else { continue };
                let file = owned.shared.find(name).unwrap();
                let changed = owned.shared.state.lock().tree.file(file).unwrap().changed;
                let file = OpenFile::open(&owned.shared, file, OpenMode::Read);
                let synced = file.and_then(|file| file.sync_data());
                if synced.is_ok() {
                    let known = truth.ends.range(session..).next().map_or(u64::MAX, |(_, end)| *end);
                    assert!(changed < known, "the next owner does not know what a sync has promised");
                    truth.promised = truth.promised.max(changed + 1);
                    truth.counts.syncs += 1;
                }
            }
        }
    };
    tokio::join!(sending, checkpoints, changes);
}

async fn history(seed: u64) -> Counts {
    let mut rng = StdRng::seed_from_u64(seed);
    let faults = Faults {
        delay: Duration::from_millis(rng.random_range(1..50)),
        slow: rng.random_range(0.0..0.02),
        refused: rng.random_range(0.0..0.1),
        unanswered: rng.random_range(0.0..0.1),
        conflicts: rng.random_range(0.0..0.05),
        ignores_conditions: false,
        read_only: false,
    };
    let bucket = SimBucket::new(seed, faults);
    let truth = Rc::new(RefCell::new(Truth::default()));
    let (mut disk, mut old_disks) = (SimDisk::new(seed), Vec::new());
    let (processes, mut replaced) = (LocalSet::new(), Vec::new());
    let (looked_at, known, mut pauses) =
        (bucket.clone(), Rc::clone(&truth), StdRng::seed_from_u64(rng.random()));
    let refusals =
        processes.spawn_local(troubles::of_a_bucket(bucket.clone(), StdRng::seed_from_u64(rng.random())));
    let looks = processes.spawn_local(async move {
        loop {
            sleep(Duration::from_millis(pauses.random_range(1..2000))).await;
            match look(&looked_at, &known).await {
                // Its owner has deleted an object meanwhile.
                Ok(()) | Err(Error::Damaged { .. } | Error::Replaced | Error::Unavailable(_)) => {}
                Err(error) => panic!("{error}"),
            }
        }
    });
    processes
        .run_until(Box::pin(async {
            for _ in 0..rng.random_range(2..6) {
                let life =
                    own(disk.clone(), bucket.clone(), Rc::clone(&truth), StdRng::seed_from_u64(rng.random()));
                let death = Instant::now() + Duration::from_millis(rng.random_range(500..8000));
                match rng.random_range(0..4) {
                    0 => {
                        // Another process takes over while this one still runs.
                        replaced
                            .push(tokio::task::spawn_local(timeout_at(death + Duration::from_secs(5), life)));
                        sleep(death - Instant::now()).await;
                        disk = SimDisk::new(rng.random());
                        continue;
                    }
                    fate => {
                        _ = timeout_at(death, life).await;
                        match fate {
                            1 => disk.crash_process(),
                            _ => disk.power_loss(),
                        }
                        if fate == 3 {
                            // Another machine goes on. The old one may come back later.
                            old_disks.push(disk);
                            disk = SimDisk::new(rng.random());
                        } else if rng.random_bool(0.3)
                            && let Some(old) = old_disks.pop()
                        {
                            old_disks.push(std::mem::replace(&mut disk, old));
                        }
                    }
                }
            }
            refusals.abort();
            bucket.set_faults(Faults::default());
            bucket.set_limits(Limits::default());
            disk.set_capacity(None);
            disk.clear_faults();
            let last = async {
                while let Err(error) = take_over(&disk, &bucket, &truth).await {
                    tracing::debug!(%error, "trying again");
                    sleep(Duration::from_secs(1)).await;
                }
            };
            timeout(Duration::from_secs(600), last).await.expect("the last owner never succeeds");
            for life in replaced {
                _ = life.await.unwrap();
            }
            look(&bucket, &truth).await.unwrap();
            looks.abort();
            assert!(looks.await.unwrap_err().is_cancelled(), "a look has found something else");
        }))
        .await;
    truth.borrow().counts
}

/// Runs a history for one in `every` of 1,000 seeds, or of `NARAD_CASES`, or only for `NARAD_SEED`.
fn for_seeds<T>(every: u64, history: impl Fn(u64) -> T + RefUnwindSafe) -> Vec<T> {
    let number = |name: &str| env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let cases = number("NARAD_CASES").unwrap_or(1000).div_ceil(every);
    let run =
        |seed| catch_unwind(|| history(seed)).unwrap_or_else(|_| panic!("repeat it with NARAD_SEED={seed}"));
    number("NARAD_SEED").map_or(0..cases, |seed| seed..seed + 1).map(run).collect()
}

/// Runs a test in one thread, with simulated time.
fn simulate<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(test)
}

/// Returns a bucket with one segment, which is too large to be fetched at the start, and its content.
async fn with_a_segment() -> (SimBucket, Vec<u8>) {
    let (disk, bucket) = (SimDisk::new(0), SimBucket::new(0, Faults::default()));
    let content: Vec<u8> = (1..=250).cycle().take(400_000).collect();
    let owned = BucketDisk { shared: own_directory(&disk, &bucket).await.unwrap(), tasks: Vec::new() };
    let segment = owned.open(&Path::new(DIR).join("0.log"), OpenMode::CreateNew).unwrap();
    segment.write_all_at(&content, 0).unwrap();
    owned.shared.send().await.unwrap();
    checkpoint(&owned.shared).await.unwrap();
    (bucket, content)
}

async fn segment(shared: &Arc<Shared>) -> Vec<u8> {
    directory_of(shared).await.unwrap().remove("0.log").flatten().unwrap()
}

#[test]
fn sh_02_a_local_copy_that_a_power_loss_has_damaged_is_not_served() {
    simulate(async {
        let (bucket, content) = with_a_segment().await;
        for seed in 0..50 {
            let disk = SimDisk::new(seed);
            fetch_all(&own_directory(&disk, &bucket).await.unwrap()).await;
            disk.power_loss();
            assert!(segment(&own_directory(&disk, &bucket).await.unwrap()).await == content, "seed {seed}");
        }
    });
}

#[test]
fn sh_02_a_start_that_was_interrupted_can_be_repeated() {
    simulate(async {
        let (bucket, content) = with_a_segment().await;
        let disk = SimDisk::new(0);
        // The second write to the file is the last step of a start.
        disk.inject(Fault::fail(CallKind::Write, Failure::Io).named("BUCKET").at(2));
        assert!(own_directory(&disk, &bucket).await.is_err());
        // An entry of the directory, as a start leaves it.
        disk.plant(Path::new(DIR).join("0.log"), "");
        disk.crash_process();
        assert!(segment(&own_directory(&disk, &bucket).await.unwrap()).await == content);
    });
}

#[test]
fn sh_02_the_next_owner_finds_the_directory_as_it_was_after_a_change() {
    let (mut total, all) = (Counts::default(), for_seeds(1, |seed| simulate(history(seed))));
    for counts in &all {
        total = Counts {
            changes: total.changes + counts.changes,
            syncs: total.syncs + counts.syncs,
            checkpoints: total.checkpoints + counts.checkpoints,
            kept: total.kept + counts.kept,
            fetched: total.fetched + counts.fetched,
            looks: total.looks + counts.looks,
            reads: total.reads + counts.reads,
            repairs: total.repairs + counts.repairs,
        };
    }
    println!("{total:?}");
    if all.len() > 1 {
        let Counts { changes, syncs, checkpoints, kept, fetched, looks, reads, repairs } = total;
        assert!(
            [changes, syncs, checkpoints, kept, fetched, looks, reads].iter().all(|&count| count > 0)
                && repairs > 0,
            "{total:?}"
        );
    }
}

#[test]
fn sh_02_a_power_loss_does_not_bring_back_what_a_start_has_removed() {
    let path = Path::new(DIR).join("0.log");
    for seed in 0..20 {
        simulate(async {
            let bucket = SimBucket::new(seed, Faults::default());
            let (first, second) = (SimDisk::new(seed), SimDisk::new(seed));
            for (disk, content) in [(&first, [1; 9]), (&second, [2; 9])] {
                let owned =
                    BucketDisk { shared: own_directory(disk, &bucket).await.unwrap(), tasks: Vec::new() };
                if owned.shared.find("0.log").is_some() {
                    owned.remove_file(&path).unwrap();
                    owned.shared.send().await.unwrap();
                }
                owned.open(&path, OpenMode::CreateNew).unwrap().write_all_at(&content, 0).unwrap();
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
