//! The file `reached`, which says how far the logs, the metadata and the tables of a running shard have come.
//!
//! After a crash, a file that is cut or older looks like one that was never longer. These marks tell the two apart. A
//! mark must never be ahead of what survives a power loss. A clean stop keeps only the marks of partitions that could
//! not be opened. A bucket needs none.
//!
//! Each line has a checksum and the marks that have changed. A damaged line only takes its marks away.

use std::{
    collections::{HashMap, HashSet},
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use narad_core::{
    Error,
    disk::{File, OpenMode},
    format::Offset,
    identity::{Incarnation, PartitionId},
    internal::{DiskExt, FileExt, if_there, parent_of},
    runtime::Runtime,
};
use narad_meta::{MetaStore, RedbMetaStore};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{
    shard::{
        Shard,
        table_file::{checksum, decode, lines},
    },
    tasks::{blocking, periodically},
};

/// The pause between two looks at the shard.
const PAUSE: Duration = Duration::from_millis(500);
/// The file may grow by this much, and by its first length, until it is written anew.
const SLACK: u64 = 16 << 10;

/// What a mark measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Of {
    /// The version of the metadata. Each open of their file syncs it.
    Meta,
    /// The number of commits to the tables of coordinators.
    Tables,
    /// The high watermark of a partition.
    Log(Incarnation, PartitionId),
}

pub(in crate::shard) struct ReachedFile {
    runtime: Runtime,
    path: PathBuf,
    /// See [`tables`](Self::tables).
    tables: AtomicU64,
    /// `None` after a clean stop, and with a bucket.
    writer: Mutex<Option<Writer>>,
}

#[derive(Default)]
struct Writer {
    /// The marks that the file has.
    marks: HashMap<Of, u64>,
    /// `None` at first and after a failure. The next write then replaces the file.
    file: Option<Box<dyn File>>,
    len: u64,
    first_len: u64,
    /// The monotonic time of the last look.
    looked_at: Duration,
}

impl ReachedFile {
    /// Reads the marks that a crash has left in `dir`. Blocks.
    pub(in crate::shard) fn read(runtime: &Runtime, dir: &Path) -> Result<Self, Error> {
        let disk = runtime.disk();
        let path = dir.join("reached");
        let read = || -> io::Result<Writer> {
            let len = disk.metadata(&path)?.len;
            let bytes = disk.read_small(&path, usize::try_from(len).map_err(io::Error::other)?)?;
            let marks = lines(&bytes).filter_map(|line| decode::<Vec<(Of, u64)>>(&[], line)).flatten();
            Ok(Writer { marks: marks.collect(), ..Writer::default() })
        };
        let mut writer = None;
        // The open of the store names a directory that cannot be used.
        if disk.replica().is_none() {
            let found = match read() {
                Err(error) if error.kind() == io::ErrorKind::NotADirectory => None,
                found => if_there(found).map_err(|error| Error::io("read", &path, error))?,
            };
            writer = Some(Writer { looked_at: runtime.clock().monotonic(), ..found.unwrap_or_default() });
        }
        let tables = writer.as_ref().and_then(|writer| writer.marks.get(&Of::Tables).copied()).unwrap_or(0);
        Ok(Self { runtime: runtime.clone(), path, tables: tables.into(), writer: Mutex::new(writer) })
    }

    /// Returns the high watermark that each log has had.
    pub(in crate::shard) fn ends(&self) -> HashMap<(Incarnation, PartitionId), Offset> {
        let writer = self.writer.lock();
        let end = |(of, mark): (&Of, &u64)| match *of {
            Of::Log(id, partition) => Some(((id, partition), Offset::new(*mark)?)),
            Of::Meta | Of::Tables => None,
        };
        writer.iter().flat_map(|writer| &writer.marks).filter_map(end).collect()
    }

    /// Refuses metadata that lack changes. Deleted users would be back, and newer topics and groups would be gone.
    pub(in crate::shard) fn check_metadata(&self, found: &RedbMetaStore, dir: &Path) -> Result<(), Error> {
        let mark = self.writer.lock().as_ref().and_then(|writer| writer.marks.get(&Of::Meta).copied());
        let lacks = mark.unwrap_or(0).saturating_sub(*found.version().borrow());
        if lacks == 0 {
            return Ok(());
        }
        let reason = format!(
            "meta.redb lacks the last {lacks} changes: put the right file back, or delete {} to go on without them",
            self.path.display()
        );
        Err(Error::Unusable { path: dir.to_owned(), reason })
    }

    /// Returns how many commits the tables have had.
    pub(in crate::shard) fn tables(&self) -> u64 {
        self.tables.load(Ordering::Relaxed)
    }

    /// Notes that the commit with this number is durable in the tables.
    pub(in crate::shard) fn note_tables(&self, commits: u64) {
        self.tables.store(commits, Ordering::Relaxed);
    }

    /// Forgets all marks, for a directory that begins anew. Blocks.
    pub(in crate::shard) fn clear(&self) -> Result<(), Error> {
        let mut writer = self.writer.lock();
        let Some(writer) = writer.as_mut().filter(|writer| !writer.marks.is_empty()) else { return Ok(()) };
        writer.marks.clear();
        self.note_tables(0);
        let disk = self.runtime.disk();
        let removed = disk.remove_file(&self.path).and_then(|()| disk.sync_dir(parent_of(&self.path)));
        removed.map_err(|error| Error::io("remove", &self.path, error))
    }

    /// Stops the writes. Keeps only the marks of the [`unchecked`] logs, or all if those are not known. Blocks.
    pub(in crate::shard) fn close(&self, unchecked: Option<&HashSet<(Incarnation, PartitionId)>>) {
        let writer = self.writer.lock().take();
        let Some(unchecked) = unchecked else { return };
        let Some(Writer { mut marks, .. }) = writer.filter(|writer| !writer.marks.is_empty()) else { return };
        marks.retain(|of, _| matches!(*of, Of::Log(id, partition) if unchecked.contains(&(id, partition))));
        // A file that stays is still true.
        if marks.is_empty() {
            _ = self.runtime.disk().remove_file(&self.path);
        } else {
            _ = self.replace(&Vec::from_iter(marks));
        }
    }

    /// Writes the marks that have changed. Blocks.
    fn update(&self, shard: &Shard) -> io::Result<()> {
        let mut writer = self.writer.lock();
        let now = self.runtime.clock().monotonic();
        let is_due = |writer: &&mut Writer| now.saturating_sub(writer.looked_at) >= PAUSE / 2;
        let Some(writer) = writer.as_mut().filter(is_due) else { return Ok(()) };
        writer.looked_at = now;
        // The logs of idempotency keys are no topics.
        let logs =
            shard.store.high_watermarks().into_iter().filter(|(id, ..)| shard.catalog.name_of(*id).is_some());
        let logs = logs.map(|(id, partition, end)| (Of::Log(id, partition), end.get()));
        let meta = shard.metastore().map(|meta| (Of::Meta, *meta.version().borrow()));
        let mut changed = Vec::from_iter(logs.chain(meta).chain([(Of::Tables, self.tables())]));
        changed.retain(|(of, mark)| *mark > 0 && writer.marks.get(of) != Some(mark));
        if changed.is_empty() {
            return Ok(());
        }
        let file = match writer.file.take().filter(|_| writer.len < writer.first_len * 2 + SLACK) {
            Some(file) => {
                writer.len += write_line(&*file, &changed, writer.len)?;
                file
            }
            None => {
                forget_deleted(&mut writer.marks, shard);
                let mut all = writer.marks.clone();
                all.extend(changed.iter().copied());
                let (file, len) = self.replace(&Vec::from_iter(all))?;
                writer.len = len;
                writer.first_len = len;
                file
            }
        };
        writer.file = Some(file);
        writer.marks.extend(changed);
        Ok(())
    }

    /// Returns a new file with these marks, and its length. A power loss leaves the old file or the new one.
    fn replace(&self, marks: &[(Of, u64)]) -> io::Result<(Box<dyn File>, u64)> {
        let disk = self.runtime.disk();
        let new = self.path.with_extension("tmp");
        if_there(disk.remove_file(&new))?;
        let written = write_line(&*disk.open(&new, OpenMode::CreateNew)?, marks, 0);
        let len = written.inspect_err(|_| _ = disk.remove_file(&new))?;
        disk.rename(&new, &self.path)?;
        disk.sync_dir(parent_of(&self.path))?;
        Ok((disk.open(&self.path, OpenMode::ReadWrite)?, len))
    }
}

/// Durably writes `marks` at this position. Returns the length of their line.
fn write_line(file: &dyn File, marks: &[(Of, u64)], at: u64) -> io::Result<u64> {
    let json = serde_json::to_vec(marks)?;
    let line = [checksum(&[], &json).as_bytes(), &json, b"\n"].concat();
    file.write_all_at(&line, at).map_err(|(_, error)| error)?;
    file.sync_data()?;
    Ok(line.len() as u64)
}

fn forget_deleted(marks: &mut HashMap<Of, u64>, shard: &Shard) {
    // Until the start has ended, the shard does not know all its topics.
    if shard.startup.took().is_some() {
        marks.retain(|of, _| !matches!(of, Of::Log(id, _) if shard.catalog.name_of(*id).is_none()));
    }
}

/// Returns the logs that are missing or could not be opened. `None` until the start has tried all.
pub(in crate::shard) fn unchecked(shard: &Shard) -> Option<HashSet<(Incarnation, PartitionId)>> {
    let failures = shard.startup.failures().ok()?;
    let mut failed: HashSet<(Arc<str>, PartitionId)> = shard.store.missing().into_iter().collect();
    failed.extend(failures.into_iter().map(|failure| (failure.topic, failure.partition)));
    let mut all = HashSet::new();
    for hosted in shard.catalog.entries() {
        let spec = hosted.spec().ok();
        for partition in hosted.partitions_here() {
            if spec.is_none_or(|spec| failed.contains(&(Arc::clone(&spec.name), partition))) {
                all.insert((hosted.topic.id, partition));
            }
        }
    }
    for (id, partition, _) in shard.store.high_watermarks() {
        all.remove(&(id, partition));
    }
    Some(all)
}

/// Keeps the marks less than a second behind, until the shard is dropped.
pub(in crate::shard) fn update_periodically(shard: &Arc<Shard>) {
    if shard.has_bucket() {
        return;
    }
    periodically(shard, PAUSE, PAUSE, |shard| async move {
        if let Ok(Err(error)) = blocking(move || shard.reached.update(&shard)).await {
            // Commits report a disk that fails or is full.
            tracing::debug!(%error, "the file `reached` could not be written; trying again");
        }
    });
}
