//! SH-01, SH-02, SH-05, SH-11: random histories of a directory. Its owners die, lose their disk or their power, are paused and are
//! replaced, on a bucket that misbehaves and a disk that damages their files. The next owner must find the directory as it
//! was after some change, with everything that a sync has promised. So must a process that reads the bucket meanwhile.

use super::*;

/// Makes one random change.
pub(super) fn change(disk: &BucketDisk, directory: &mut Directory, rng: &mut StdRng) -> io::Result<()> {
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

/// One process: takes the directory over, changes it at random, and syncs its files.
async fn own(disk: SimDisk, bucket: SimBucket, truth: Rc<RefCell<Truth>>, mut rng: StdRng) {
    // Only an owner with a boot id keeps an inventory.
    if disk.seed().is_multiple_of(2) {
        disk.plant(BOOT_ID, "a boot");
    }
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
            Err(error) if is_from_a_loss(&error) => panic!("{error}"),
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
                _ = owned.shared.audit().await;
            }
            match checkpoint(&owned.shared).await {
                Ok(()) => {
                    truth.borrow_mut().counts.checkpoints += 1;
                    if checkpoint_rng.random_bool(0.5) {
                        owned.shared.evict(0).await;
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

#[test]
fn sh_02_the_next_owner_finds_the_directory_as_it_was_after_a_change() {
    let all = for_seeds(1, |seed| simulate(history(seed)), has_each_event);

    assert!(all.len() == 1 || has_each_event(&all), "{all:?}");
}

fn has_each_event(all: &[Counts]) -> bool {
    let events = |&Counts { changes, syncs, checkpoints, kept, fetched, looks, reads, repairs }: &Counts| {
        [changes, syncs, checkpoints, kept, fetched, looks, reads, repairs as usize]
    };
    (0..8).all(|event| all.iter().any(|counts| events(counts)[event] > 0))
}
