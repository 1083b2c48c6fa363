//! Cursors of a topic's children: one small file for each partition and child. It lies in the partition's directory, so
//! that it is deleted with the topic.
//!
//! A file is opened under the partition's guard, while the directory is known to belong to this incarnation, and is
//! overwritten in place. Even after a failed write, the file holds a cursor that was valid at some time.

use std::io;

use super::{
    Inner, Store, TopicSpec,
    files::{self, Content},
};
use crate::{
    Error, Result,
    disk::{File, OpenMode},
    format::{FanoutCursor, decode_fanout_cursor, encode_fanout_cursor},
    identity::PartitionId,
};

/// Longer than any valid cursor.
const READ_LIMIT: usize = 512;

impl Store {
    /// Returns the cursor of `child` in a partition of its parent `spec`, or `None` if the file holds no valid one. An
    /// invalid file is logged and counted. Blocking; opens no log and creates nothing.
    ///
    /// # Errors
    /// `Io` when the file cannot be read. It is not treated as empty.
    pub fn fanout_cursor(
        &self,
        spec: &TopicSpec,
        partition: PartitionId,
        child: &str,
    ) -> Result<Option<FanoutCursor>> {
        let store = &*self.inner;
        let topic = store.topic_of(spec, partition)?;
        let guarded = topic.directory.lock_partition(partition);
        let Some(paths) = guarded.existing(store, spec.incarnation)? else { return Ok(None) };
        let (disk, path) = (&**store.runtime.disk(), paths.fanout_cursor(child)?);
        let bytes = match files::read(disk, &path, READ_LIMIT)? {
            Content::Missing => return Ok(None),
            Content::NoFile => return Ok(store.no_cursor(&path)),
            Content::Bytes(bytes) => bytes,
        };
        // The process that created the file may have died before its name was durable.
        files::sync_dir(disk, paths.dir())?;
        Ok(decode_fanout_cursor(&bytes).or_else(|| store.no_cursor(&path)))
    }

    /// Durably writes the cursor of `child`. After a crash the file holds either the previous cursor or this one.
    /// Blocking.
    ///
    /// # Errors
    /// `InvalidArgument` when the partition's directory is missing or belongs to another incarnation; `Io`, `DiskFull`.
    pub fn record_fanout_cursor(
        &self,
        spec: &TopicSpec,
        partition: PartitionId,
        child: &str,
        cursor: FanoutCursor,
    ) -> Result<()> {
        let store = &*self.inner;
        let topic = store.topic_of(spec, partition)?;
        let disk = &**store.runtime.disk();
        let guarded = topic.directory.lock_partition(partition);
        let Some(paths) = guarded.owned(store, spec.incarnation)? else {
            let reason = format!("{} of topic {} has no such partition here", spec.incarnation, spec.name);
            return Err(Error::InvalidArgument { name: "partition", reason });
        };
        let path = paths.fanout_cursor(child)?;
        let write = |file: &dyn File| files::overwrite(file, &encode_fanout_cursor(cursor), &path);
        match disk.open(&path, OpenMode::ReadWrite) {
            Ok(file) => {
                // Release the guard before this sync: the file belongs to this incarnation even if its directory is
                // moved now.
                drop(guarded);
                write(&*file)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let file = files::open_or_create(disk, &path)?;
                write(&*file).and_then(|()| files::sync_dir(disk, paths.dir())).inspect_err(|_| {
                    // The next write creates it again. Writers assume that the name of an existing file is durable.
                    let _ = disk.remove_file(&path);
                })
            }
            Err(error) => Err(Error::io("open", &path, error)),
        }
    }

    /// Removes the cursor of an attachment that has ended. The cursor of another epoch stays. If a crash leaves a
    /// cursor behind, its epoch differs from that of a later attachment. Idempotent, blocking.
    ///
    /// # Errors
    /// `Io`.
    pub fn forget_fanout_cursor(
        &self,
        spec: &TopicSpec,
        partition: PartitionId,
        child: &str,
        epoch: u64,
    ) -> Result<()> {
        let store = &*self.inner;
        let topic = store.topic(&spec.name)?;
        let guarded = topic.directory.lock_partition(partition);
        let Some(paths) = guarded.owned(store, spec.incarnation)? else { return Ok(()) };
        let (disk, path) = (&**store.runtime.disk(), paths.fanout_cursor(child)?);
        let Content::Bytes(bytes) = files::read(disk, &path, READ_LIMIT)? else { return Ok(()) };
        if decode_fanout_cursor(&bytes).is_some_and(|cursor| cursor.epoch != epoch) {
            return Ok(());
        }
        disk.remove_file(&path).map_err(|error| Error::io("unlink", &path, error))
    }
}

impl Inner {
    fn no_cursor(&self, path: &std::path::Path) -> Option<FanoutCursor> {
        tracing::warn!(file = %path.display(), "no cursor in it; passed over");
        self.count_error("state_file");
        None
    }
}
