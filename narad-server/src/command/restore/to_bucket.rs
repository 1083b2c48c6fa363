//! `narad restore --bucket`: restores a whole backup to a new bucket.
//!
//! Each shard is written as its broker would write it, through a local directory that keeps no segment. Shard 0 has the
//! file [`UNFINISHED`] until everything else is stored, and no broker serves a directory with that file.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use narad_broker::internal::{
    UNFINISHED,
    backup::{BackupDir, Manifest, Restored, restore},
    damaged_in_backup,
};
use narad_bucket::{BackupFolder, BucketDisk, Local, Options, check_new_bucket, last_owner, shards};
use narad_cli::CliError;
use narad_core::{
    disk::{Disk, OpenMode, OsDisk},
    internal::{DiskExt, FileExt, Replica, SegmentName, parent_of},
};
use object_store::{ObjectStore, path::Path as ObjectPath};
use tokio::runtime::Handle;

use super::{NOT_IN_BUCKET, cannot_read, open};
use crate::command::new_directory::create_empty_directory;

const NOT_EMPTY: &str = "it is in use, or not empty: give a new prefix";
const NEEDS_DIRECTORY: &str = "the backup has local topics, which no bucket keeps: add --data-dir DIR for them, \
    and start the broker, or one of the nodes, on DIR";
const BEGIN_AGAIN: &str =
    "No broker serves this bucket now: delete its objects, or restore to another prefix";

/// Restores the backup at `from` to the bucket at `url`, and what no bucket keeps to `data_dir`. Also returns the
/// damaged segments. Must be called in a tokio context that allows blocking.
pub(super) fn restore_all(
    from: &str,
    url: &str,
    data_dir: Option<&Path>,
) -> Result<(Manifest, Restored, Vec<String>), CliError> {
    let (backup, manifest) = open(from)?;
    if data_dir.is_none() && has_local_topics(&backup, &manifest).map_err(cannot_read(from))? {
        return Err(CliError::Usage(NEEDS_DIRECTORY.to_owned()));
    }
    let damaged = damaged_in_backup(&backup, &manifest, |_| true).map_err(cannot_read(from))?;
    let bucket = NewBucket::check(url)?;
    let scratch = std::env::temp_dir().join(format!("narad-restore-{:016x}", rand::random::<u64>()));
    let dir = data_dir.unwrap_or(&scratch);
    create_empty_directory(dir)?;
    let restored = bucket.fill(&backup, &manifest, dir);
    _ = fs::remove_dir_all(&scratch);
    let failed =
        |error| CliError::Other(format!("cannot restore {from} to {url}: {error}. {BEGIN_AGAIN}").into());
    Ok((manifest, restored.map_err(failed)?, damaged))
}

/// Returns true if the backup has messages that belong on a disk: in the local shards of a cluster, or in the local
/// topics of a single broker and their journal. Earlier releases have `ingress-local` in its place.
fn has_local_topics(backup: &BackupDir, manifest: &Manifest) -> io::Result<bool> {
    for file in &manifest.files {
        if file.path.starts_with("shards/local-") || Path::new(&file.path).ends_with(NOT_IN_BUCKET) {
            return Ok(true);
        }
        let is_local = ["journal-local/", "ingress-local/"].iter().any(|dir| file.path.starts_with(dir));
        if is_local && SegmentName::of(file.path.as_ref()).is_some() {
            // A segment without frames is empty, or preallocated.
            let mut head = [0; 8];
            backup.disk.open(&backup.data().join(&file.path), OpenMode::Read)?.read_full_at(&mut head, 0)?;
            if head != [0; 8] {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns the shard in whose directory `path` lies. Shard 0 also stands for the local shards.
fn shard_of(path: &Path) -> u32 {
    let number = || path.strip_prefix("shards").ok()?.iter().next()?.to_str()?.parse().ok();
    number().unwrap_or(0)
}

/// A bucket that was empty.
struct NewBucket {
    store: Arc<dyn ObjectStore>,
    prefix: ObjectPath,
}

impl NewBucket {
    /// Fails unless the bucket is empty, and fit for a broker.
    fn check(url: &str) -> Result<Self, CliError> {
        let unusable = |reason: String| CliError::Bucket { url: url.to_owned(), reason };
        let (store, prefix) = narad_bucket::open(url).map_err(|error| unusable(error.to_string()))?;
        // This comes first, because it gives up soon if the store does not answer.
        let checked = Handle::current().block_on(check_new_bucket(&*store, &prefix));
        checked.map_err(|unfit| unusable(unfit.to_string()))?;
        let entries = BackupFolder::new(Arc::clone(&store), prefix.clone()).list(Path::new(""));
        // A check can leave an object behind.
        if entries.map_err(|error| unusable(error.to_string()))?.iter().any(|entry| entry.name != "check") {
            return Err(CliError::CannotWrite { path: url.into(), source: io::Error::other(NOT_EMPTY) });
        }
        Ok(Self { store, prefix })
    }

    /// Writes all shards through the empty directory `dir`, which a broker can use afterwards.
    fn fill(&self, backup: &BackupDir, manifest: &Manifest, dir: &Path) -> io::Result<Restored> {
        let first = self.open_shard(0, dir.to_owned())?;
        first.open(&dir.join(UNFINISHED), OpenMode::CreateNew)?;
        Handle::current().block_on(first.settled())?;
        let mut all = Restored::default();
        let mut copy = |shard: u32, disk: &BucketDisk| {
            // The disk writes the markers of local topics itself.
            let wants = |path: &Path| shard_of(path) == shard && !path.ends_with(NOT_IN_BUCKET);
            let Restored { files, bytes } = restore(backup, manifest, wants, disk, dir)?;
            all.files += files;
            all.bytes += bytes;
            io::Result::Ok(())
        };
        let numbers: BTreeSet<u32> = manifest.dirs.iter().map(|path| shard_of(path.as_ref())).collect();
        for &shard in numbers.range(1..) {
            let own_dir = dir.join(format!("shards/{shard}"));
            let disk = self.open_shard(shard, own_dir.clone())?;
            copy(shard, &disk)?;
            close(disk)?;
            fs::remove_dir_all(own_dir)?;
        }
        for marker in manifest.files.iter().filter(|file| Path::new(&file.path).ends_with(NOT_IN_BUCKET)) {
            let topic = parent_of(&dir.join(&marker.path)).to_owned();
            first.create_dir_all_durable(parent_of(&topic))?;
            first.exclude(&topic)?;
        }
        copy(0, &first)?;
        first.remove_file(&dir.join(UNFINISHED))?;
        close(first)?;
        Ok(all)
    }

    /// Becomes the first owner of a shard.
    fn open_shard(&self, shard: u32, dir: PathBuf) -> io::Result<BucketDisk> {
        let prefix = shards::prefix_of(&self.prefix, shard);
        let mut options = Options::default();
        options.owner = "narad restore".to_owned();
        options.keep_local_bytes = 0;
        let open = async {
            // An open would stop that owner.
            if last_owner(&*self.store, &prefix).await?.is_some() {
                return Ok(None);
            }
            let local = Local { disk: Arc::new(OsDisk), dir };
            BucketDisk::open(local, Arc::clone(&self.store), &prefix, options).await.map(Some)
        };
        let disk = Handle::current().block_on(open).map_err(io::Error::other)?;
        let disk = disk.filter(|disk| disk.log().session() == 1);
        disk.ok_or_else(|| io::Error::other("a broker was started on it meanwhile"))
    }
}

/// Waits until the bucket has all of a shard, and gives it up.
fn close(disk: BucketDisk) -> io::Result<()> {
    Handle::current().block_on(async {
        // Unlike a close, this outlasts an outage of the store.
        disk.settled().await?;
        disk.close().await.map_err(io::Error::other)
    })
}
