//! SH-11: reading a bucket while its owner is running.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use narad_bucket::{BucketDisk, BucketSnapshot, Local, Options};
use narad_core::{
    disk::{Disk, FileKind, OpenMode, OsDisk},
    format::Batch,
    internal::DiskExt,
    log::{Log, LogOptions},
    runtime::{Runtime, RuntimeOptions},
    store::{Store, StoreOptions},
    testkit::Verbatim,
};
use object_store::{ObjectStore, ObjectStoreExt, memory::InMemory};

/// The directory and its files, by their path below it.
type Files = BTreeMap<PathBuf, Vec<u8>>;

async fn own(bucket: &Arc<InMemory>, dir: &Path) -> Arc<BucketDisk> {
    let local = Local { disk: Arc::new(OsDisk), dir: dir.to_owned() };
    let store = Arc::<InMemory>::clone(bucket);
    Arc::new(BucketDisk::open(local, store, &"a/b".into(), Options::default()).await.unwrap())
}

async fn look(bucket: &Arc<InMemory>) -> BucketSnapshot {
    BucketSnapshot::open(Arc::<InMemory>::clone(bucket), &"a/b".into(), "/snapshot").await.unwrap()
}

async fn open_log(disk: &Arc<BucketDisk>, dir: &Path) -> Log {
    let mut options = RuntimeOptions::default();
    options.disk = Arc::<BucketDisk>::clone(disk);
    let mut log = LogOptions::new("orders", Arc::new(Verbatim));
    log.segment_bytes = 1 << 20;
    Log::open_async(&Runtime::new(options), &dir.join("topics/orders"), log).await.unwrap()
}

async fn commit(log: &Log, messages: std::ops::Range<u32>) {
    for n in messages {
        log.commit_async(Batch::of(b"", &format!("{n} ").repeat(4000).into_bytes())).await.unwrap();
    }
}

/// Reads everything below `dir`. Segments lose the zeros at their end, which the bucket does not have.
fn files(disk: &dyn Disk, root: &Path, dir: &Path, found: &mut Files) -> io::Result<()> {
    for entry in disk.list(dir)? {
        let path = dir.join(&entry.name);
        if entry.kind == FileKind::Directory {
            files(disk, root, &path, found)?;
        } else if entry.name != "BUCKET" && entry.name != "BUCKET-FOLDERS" {
            let mut content = disk.read_small(&path, 16 << 20)?;
            if path.extension().is_some_and(|end| end == "log") {
                content.truncate(content.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1));
            }
            found.insert(path.strip_prefix(root).unwrap().to_owned(), content);
        }
    }
    Ok(())
}

fn all(disk: &dyn Disk, root: impl AsRef<Path>) -> io::Result<Files> {
    let mut found = Files::new();
    tokio::task::block_in_place(|| files(disk, root.as_ref(), root.as_ref(), &mut found))?;
    Ok(found)
}

async fn objects(bucket: &InMemory) -> BTreeMap<String, Vec<u8>> {
    let mut found = BTreeMap::new();
    let listed: Vec<_> = futures_util::TryStreamExt::try_collect(bucket.list(None)).await.unwrap();
    for object in listed {
        let content = bucket.get(&object.location).await.unwrap().bytes().await.unwrap();
        found.insert(object.location.to_string(), content.to_vec());
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sh_11_a_snapshot_has_the_files_of_the_owner_and_changes_nothing() {
    let bucket = Arc::new(InMemory::new());
    // The second owner begins with a checkpoint of the first.
    for round in 0..2 {
        let dir = tempfile::tempdir().unwrap();
        let owner = own(&bucket, dir.path()).await;
        let log = open_log(&owner, dir.path()).await;
        commit(&log, round * 100..round * 100 + 100).await;
        owner.replica().unwrap().settled().await.unwrap();
        let snapshot = look(&bucket).await;
        let seen = all(&snapshot, "/snapshot").unwrap();
        assert_eq!(seen, all(&*owner, dir.path()).unwrap(), "round {round}");
        assert!(seen.len() > 1, "{:?}", seen.keys());

        // The owner goes on.
        commit(&log, 1000..1010).await;
        log.close_async().await.unwrap();
        owner.close().await.unwrap();
    }

    let before = objects(&bucket).await;
    let snapshot = look(&bucket).await;
    all(&snapshot, "/snapshot").unwrap();
    let file = Path::new("/snapshot/topics/orders/00000000000000000000.log");
    for refused in [
        snapshot.open(file, OpenMode::ReadWrite).map(drop),
        snapshot.open(&file.with_extension("new"), OpenMode::CreateNew).map(drop),
        snapshot.create_dir(Path::new("/snapshot/new")),
        snapshot.remove_file(file),
        snapshot.open(file, OpenMode::Read).and_then(|file| file.set_len(0)),
    ] {
        assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::ReadOnlyFilesystem);
    }
    assert_eq!(objects(&bucket).await, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sh_11_a_read_says_that_the_bucket_has_changed() {
    let (bucket, dir) = (Arc::new(InMemory::new()), tempfile::tempdir().unwrap());
    let owner = own(&bucket, dir.path()).await;
    let log = open_log(&owner, dir.path()).await;
    commit(&log, 0..100).await;
    log.close_async().await.unwrap();
    owner.close().await.unwrap();
    let snapshot = look(&bucket).await;

    for name in objects(&bucket).await.keys().filter(|name| name.contains("/data/")) {
        bucket.delete(&name.as_str().into()).await.unwrap();
    }

    let error = all(&snapshot, "/snapshot").unwrap_err().to_string();
    assert!(error.contains("the bucket has changed"), "{error}");
}

#[tokio::test]
async fn sh_11_a_directory_is_found_from_below() {
    let bucket = Arc::new(InMemory::new());
    bucket.put(&format!("a/b/session/{:020}", 1).into(), "owner".into()).await.unwrap();
    for (path, prefix) in [("a/b", Some("a/b")), ("a/b/topics/orders", Some("a/b")), ("a", None), ("", None)]
    {
        let found = BucketSnapshot::find_prefix(&*bucket, &path.into()).await.unwrap();
        assert_eq!(found, prefix.map(Into::into), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_keeps_a_segment_that_is_removed_before_it_has_a_local_copy() {
    let bucket = Arc::new(InMemory::new());
    let [first, second] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let segment = Path::new("topics/orders/00000000000000000000.log");
    let owner = own(&bucket, first.path()).await;
    let log = open_log(&owner, first.path()).await;
    commit(&log, 0..200).await;
    log.close_async().await.unwrap();
    owner.close().await.unwrap();
    let expected = std::fs::read(first.path().join(segment)).unwrap();
    let mut options = RuntimeOptions::default();
    options.disk = own(&bucket, second.path()).await;
    let runtime = Runtime::new(options);

    let backed_up = tokio::task::block_in_place(|| {
        let store = Store::open(&runtime, second.path(), StoreOptions::default()).unwrap();
        let snapshot = store.snapshot().unwrap();
        assert!(!second.path().join(segment).exists(), "only the bucket has it");
        runtime.disk().remove_file(&second.path().join(segment)).unwrap();

        let file = snapshot.files().iter().find(|file| file.path() == segment).unwrap();
        let mut bytes = vec![0; expected.len()];
        let read = snapshot.open(file).unwrap().read(&mut bytes).unwrap();
        bytes.truncate(read);
        bytes
    });

    assert!(backed_up == expected, "{} of {} bytes", backed_up.len(), expected.len());
}
