//! One log at a time has a directory.

use narad_core::{
    Error,
    format::Batch,
    identity::{Incarnation, PartitionId},
    internal::testkit::{CallKind, Failure, Fault},
    log::Log,
    runtime::Runtime,
    store::{Store, StoreOptions, TopicSpec},
};

use crate::{
    disk::{Rig, none},
    keyed::small as options,
    threads::wait,
};

#[test]
fn a_second_open_fails_and_names_the_holder_until_the_first_is_closed() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Log::open(&Runtime::default(), dir.path(), options());
    let first = open().unwrap();

    let error = open().unwrap_err();

    assert!(matches!(error, Error::Locked { .. }));
    assert!(error.to_string().ends_with(&format!("is in use by process {}", std::process::id())), "{error}");
    first.commit(Batch::of(b"", b"still writable")).unwrap();
    first.close().unwrap();
    assert_eq!(open().unwrap().high_watermark().get(), 1);
}

#[test]
fn a_dropped_log_frees_its_directory_at_once_but_not_before_its_commits_have_answered() {
    let dir = tempfile::tempdir().unwrap();
    let runtime = Runtime::default();
    for round in 0..200 {
        let log = Log::open(&runtime, dir.path(), options()).unwrap();
        let commit = log.commit_async(Batch::of(b"", b"x"));
        drop(log);

        assert!(matches!(Log::open(&runtime, dir.path(), options()), Err(Error::Locked { .. })));
        assert_eq!(wait(commit).unwrap().start.get(), round);
    }
}

#[test]
fn a_store_and_a_log_in_one_of_its_partitions_keep_each_other_out() {
    let rig = Rig::new();
    let store = Store::open(&rig.runtime, "/data".as_ref(), StoreOptions::default()).unwrap();
    let spec = TopicSpec::new("orders", Incarnation::new(1), 1, none());
    let dir = store.log(&spec, PartitionId(0)).unwrap().dir().to_owned();
    let open = || Log::open(&rig.runtime, &dir, options());

    assert!(matches!(open(), Err(Error::Locked { path, .. }) if path.ends_with("data")));
    store.close().unwrap();
    drop(store);
    let log = open().unwrap();

    let store = Store::open(&rig.runtime, "/data".as_ref(), StoreOptions::default()).unwrap();
    assert!(matches!(store.log(&spec, PartitionId(0)), Err(Error::Locked { path, .. }) if path == dir));
    log.close().unwrap();
    store.log(&spec, PartitionId(0)).unwrap();
}

#[test]
fn a_log_opens_on_a_disk_without_locks() {
    let rig = Rig::new();
    rig.disk.inject(Fault::fail(CallKind::Lock, Failure::Unsupported));

    rig.open_with(options()).commit(Batch::of(b"", b"x")).unwrap();
}
