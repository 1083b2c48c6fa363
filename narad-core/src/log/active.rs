//! The writer's state for the active segment. Its file descriptor is closed while the log is idle.
//!
//! The descriptor is closed only when everything written through it has been synced. The system reports a failed
//! write-back once, to the descriptors that were open when it failed. With unsynced bytes in the page cache, an fsync
//! through a later descriptor could succeed over bytes that never reached the disk.

use std::{io, path::PathBuf, sync::Arc};

use crate::{
    disk::{Disk, File, OpenMode},
    error::{Error, Result},
    segment::Segment,
};

/// The file that new frames go to.
#[derive(Debug)]
pub(super) struct Active {
    pub(super) segment: Arc<Segment>,
    pub(super) path: PathBuf,
    /// `None` while the descriptor is closed.
    file: Option<Arc<dyn File>>,
    /// The length of the file when its descriptor was last closed.
    closed_len: u64,
    /// When the first frame was written. For a recovered segment, the commit time of its first record.
    pub(super) first_write_ms: Option<i64>,
    /// When the last frame was written.
    pub(super) last_write_ms: i64,
    /// True if `first_write_ms` is the file's modification time, because the first record has not been read yet.
    pub(super) first_write_is_mtime: bool,
    /// True if the file's name is known to be durable. False for a recovered segment without a frame: its creator may
    /// have died right after creating it.
    pub(super) name_is_durable: bool,
}

impl Active {
    /// Creates the state of a new segment whose name is already durable.
    pub(super) fn created(segment: Arc<Segment>, path: PathBuf, file: Arc<dyn File>) -> Self {
        Self {
            segment,
            path,
            file: Some(file),
            closed_len: 0,
            first_write_ms: None,
            last_write_ms: 0,
            first_write_is_mtime: false,
            name_is_durable: true,
        }
    }

    /// Returns the open file, and opens it again if it was closed.
    ///
    /// # Errors
    /// `Io` when it cannot be opened now, `Unusable` when its length is not the one it had when it was closed.
    pub(super) fn open_file(&mut self, disk: &dyn Disk) -> Result<&Arc<dyn File>> {
        let file = match self.file.take() {
            Some(file) => file,
            None => self.open_again(disk)?,
        };
        Ok(self.file.insert(file))
    }

    /// Returns the file if it is open. A closed file has no unsynced data.
    pub(super) fn file_if_open(&self) -> Option<&Arc<dyn File>> {
        self.file.as_ref()
    }

    /// Closes the writer's descriptor. `len` is the length of the file, all of it synced.
    pub(super) fn close_file(&mut self, len: u64) {
        if self.file.take().is_some() {
            self.closed_len = len;
        }
    }

    /// Reopens the file by its path. Fails if the file is missing or its length has changed: writing at the remembered
    /// position would then leave a gap, or overwrite another writer's data.
    fn open_again(&self, disk: &dyn Disk) -> Result<Arc<dyn File>> {
        let unusable = |reason| Error::Unusable { path: self.path.clone(), reason };
        let file: Arc<dyn File> = match disk.open(&self.path, OpenMode::ReadWrite) {
            Ok(file) => file.into(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(unusable("the active segment was removed while the log was idle".to_owned()));
            }
            Err(error) => return Err(Error::io("open", &self.path, error)),
        };
        let (len, known) =
            (file.len().map_err(|error| Error::io("stat", &self.path, error))?, self.closed_len);
        if len != known {
            let reason = format!("changed while the log was idle: {len} bytes long, and it had {known}");
            return Err(unusable(reason));
        }
        // The writer and the readers share one descriptor.
        self.segment.use_file(Arc::clone(&file));
        Ok(file)
    }
}
