//! Reads and writes the file `checkpoint`, which holds the first produce log offset that is neither dispatched nor
//! parked. The offset has a checksum, and is overwritten in place.
//!
//! Every call does file I/O in the caller's thread. An unreadable or unwritable checkpoint costs duplicates at the next
//! start, never a message. So no error here fails an open produce log.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use narad_core::{
    Error,
    disk::{Disk, File, OpenMode},
    format::Offset,
    internal::{
        DiskExt, FileExt, POSITION_LEN, decode_watermark, encode_watermark, metrics::Metrics, parent_of,
    },
};

const FILE_NAME: &str = "checkpoint";

/// The checkpoint's file.
#[derive(Debug)]
pub(crate) struct CheckpointFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// Opened by the first write.
    file: Option<Box<dyn File>>,
    /// The highest checkpoint that was recovered, or that [`advance`](Self::advance) was given.
    reached: Offset,
}

impl CheckpointFile {
    /// Creates a handle for the checkpoint of the produce log in `dir`. Touches no file.
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path) -> Self {
        Self { disk, path: dir.join(FILE_NAME), file: None, reached: Offset::ZERO }
    }

    /// Returns the checkpoint for a log that holds the offsets from `oldest` to below `end`, and makes it durable. An
    /// unreadable file or a position outside the log means the start of the log, and is logged and counted. A missing
    /// file is normal for an empty log.
    ///
    /// # Errors
    /// The position is beyond `end` and cannot be replaced. A later start would skip the new messages below it.
    pub(crate) fn recover(
        &mut self,
        oldest: Offset,
        end: Offset,
        metrics: &Metrics,
    ) -> Result<Offset, Error> {
        let start_over = |reason: String| {
            metrics.error("ingress", "checkpoint");
            tracing::warn!(
                path = %self.path.display(), reason, from = %oldest, %end,
                "checkpoint is unusable; dispatching all that the log keeps, some of it again"
            );
            oldest
        };
        let found = stated(&*self.disk, parent_of(&self.path));
        let checkpoint = match &found {
            Ok(found) if (oldest..=end).contains(found) => *found,
            Ok(found) => start_over(format!("offset {found} is outside the log")),
            Err(error) if error.kind() == io::ErrorKind::NotFound && oldest == end => oldest,
            Err(error) => start_over(error.to_string()),
        };
        self.reached = checkpoint;
        // Sync even a valid checkpoint: an earlier start may have replaced it, and died before its sync.
        match self.write(checkpoint).and_then(|()| self.sync()) {
            Ok(()) => {}
            Err(error) if found.is_ok_and(|found| found > end) => return Err(error),
            // The broker starts even if the disk is full. The checkpoint task tries again.
            Err(error) => tracing::error!(%error, "the checkpoint of the produce log could not be written"),
        }
        Ok(checkpoint)
    }

    /// Like [`write`](Self::write), but never moves the checkpoint back. Returns what it has written.
    pub(crate) fn advance(&mut self, checkpoint: Offset) -> Result<Offset, Error> {
        self.reached = self.reached.max(checkpoint);
        self.write(self.reached).map(|()| self.reached)
    }

    /// Writes the checkpoint without a sync. The first write also creates the file durably.
    ///
    /// # Errors
    /// The disk's error. The next call tries everything again.
    fn write(&mut self, checkpoint: Offset) -> Result<(), Error> {
        let bytes = encode_watermark(checkpoint);
        if let Some(file) = &self.file {
            return file.write_all_at(&bytes, 0).map_err(|(_, source)| self.error("write", source));
        }
        let (file, created) = match self.disk.open(&self.path, OpenMode::ReadWrite) {
            Ok(file) => (file, false),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let created = self.disk.open(&self.path, OpenMode::CreateNew);
                (created.map_err(|source| self.error("create", source))?, true)
            }
            Err(source) => return Err(self.error("open", source)),
        };
        file.write_all_at(&bytes, 0).map_err(|(_, source)| self.error("write", source))?;
        // The existing file may have an odd size.
        file.set_len(POSITION_LEN as u64).map_err(|source| self.error("truncate", source))?;
        if created {
            file.sync_data().map_err(|source| self.error("fsync", source))?;
            self.disk.sync_dir(parent_of(&self.path)).map_err(|source| self.error("fsync", source))?;
        }
        self.file = Some(file);
        Ok(())
    }

    /// Makes the last write durable.
    ///
    /// # Errors
    /// The disk's error. The file is then closed, and the next write opens it anew: after a failed sync, a later sync
    /// of the same descriptor proves nothing.
    pub(crate) fn sync(&mut self) -> Result<(), Error> {
        let Some(file) = &self.file else { return Ok(()) };
        file.sync_data().map_err(|source| {
            let error = self.error("fsync", source);
            self.file = None;
            error
        })
    }

    fn error(&self, op: &'static str, source: io::Error) -> Error {
        Error::io(op, &self.path, source)
    }
}

/// Returns the offset that the file in `dir` states, without judging it.
pub(crate) fn stated(disk: &dyn Disk, dir: &Path) -> io::Result<Offset> {
    decode_watermark(&disk.read_small(&dir.join(FILE_NAME), POSITION_LEN + 1)?)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "it does not hold one offset"))
}
