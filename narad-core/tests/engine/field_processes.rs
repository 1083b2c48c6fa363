//! Tests, on a real file system, which of several processes may use a data directory.
#![allow(clippy::disallowed_methods, reason = "these are about real files")]

use std::{
    collections::BTreeMap,
    fs,
    io::{Read, Write},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
};

use narad_core::{
    Error,
    disk::{Disk, OsDisk},
    format::Batch,
    runtime::Runtime,
    store::{Store, StoreOptions},
};

use crate::store_support::{p, topic};

fn open(dir: &Path) -> Result<Store, Error> {
    Store::open(&Runtime::default(), dir, StoreOptions::default())
}

/// Returns an open store whose topic has a record.
fn used(dir: &Path) -> Store {
    let store = open(dir).unwrap();
    store.log(&topic("orders", 1), p(0)).unwrap().commit(Batch::of(b"key", b"kept")).unwrap();
    store
}

/// Returns the content of every file below `dir`.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let (mut found, mut open) = (BTreeMap::new(), vec![dir.to_owned()]);
    while let Some(next) = open.pop() {
        for path in fs::read_dir(&next).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                open.push(path);
            } else {
                let content = fs::read(&path).unwrap();
                found.insert(path, content);
            }
        }
    }
    found
}

/// Set for the child process that this binary starts: the data directory that it must open.
const SECOND: &str = "NARAD_TEST_SECOND_PROCESS";

#[test]
fn a_second_process_is_refused_by_every_way_in_and_touches_nothing() {
    if let Some(dir) = std::env::var_os(SECOND) {
        match open(Path::new(&dir)) {
            Err(Error::Locked { holder, .. }) => println!("held by {holder}"),
            other => println!("not refused: {other:?}"),
        }
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (data, link) = (dir.path().join("data"), dir.path().join("link"));
    let store = used(&data);
    symlink(&data, &link).unwrap();
    let before = contents(&data);
    let me = format!("held by process {}", std::process::id());
    for way in [data.as_os_str(), link.as_os_str(), "data".as_ref(), "./link/../data/".as_ref()] {
        let second = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "field_processes::a_second_process_is_refused_by_every_way_in_and_touches_nothing",
                "--nocapture",
            ])
            .current_dir(dir.path())
            .env(SECOND, way)
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&second.stdout).into_owned();
        assert!(said.contains(&me), "{way:?}: {said}");
    }
    assert!(contents(&data) == before, "the second process changed something");
    store.log(&topic("orders", 1), p(0)).unwrap().commit(Batch::of(b"key", b"still mine")).unwrap();
    store.close().unwrap();
}

#[test]
fn a_child_process_does_not_keep_the_lock_or_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let store = used(dir.path());
    // The child runs until its input ends.
    let mut child = Command::new("cat").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    // `spawn` may return before exec has closed the descriptors. After an echo, it has.
    child.stdin.as_mut().unwrap().write_all(b"x").unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let held: Vec<_> = fs::read_dir(format!("/proc/{}/fd", child.id()))
        .into_iter()
        .flatten()
        .filter_map(|entry| fs::read_link(entry.unwrap().path()).ok())
        .filter(|path| path.starts_with(dir.path()))
        .collect();
    assert!(held.is_empty(), "{held:?}");
    store.close().unwrap();
    let store = open(dir.path()).unwrap();
    assert!(child.try_wait().unwrap().is_none(), "the child is still there");
    store.close().unwrap();
    drop(child.stdin.take());
    child.wait().unwrap();
}

/// Between fork and exec, a child has every descriptor of its parent.
#[test]
fn a_dropped_lock_is_free_while_another_thread_starts_processes() {
    let dir = tempfile::tempdir().unwrap();
    let starter = thread::spawn(|| (0..200).all(|_| Command::new("true").status().unwrap().success()));

    let mut refusals = 0;
    while !starter.is_finished() {
        refusals += usize::from(OsDisk.lock(&dir.path().join("LOCK")).is_err());
    }

    assert!(starter.join().unwrap());
    assert_eq!(refusals, 0);
}
