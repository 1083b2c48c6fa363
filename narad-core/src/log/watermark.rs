//! The `hwm` file, which holds the high watermark while the log is closed and is empty while it is open.
//!
//! An open log keeps its watermark in memory. If the file still held a watermark after a crash, it would hide
//! acknowledged records. So the file is durably emptied before the first advance after an open. A log with a journal writes
//! that journal's id instead, which keeps an open without it out.

use std::{
    io,
    path::{Path, PathBuf},
};

use super::{files::HWM, journal::JournalId};
use crate::{
    disk::{
        Disk, DiskExt, FileExt, FileKind, OpenMode,
        files::{open_file, sync_dir},
        parent_of,
    },
    error::{Error, Result},
    format::{Offset, POSITION_LEN, crc32c, decode_watermark, encode_watermark},
};

/// One byte longer than a valid file, so that a longer file is noticed.
const READ_LIMIT: usize = POSITION_LEN + 1;

/// What release 0.5.0 wrote in place of an id.
const UNNAMED: &[u8; POSITION_LEN] = b"in a journal";
/// Makes an id negative, so that it is no watermark.
const ID_FLAG: u64 = 1 << 63;

/// The result is as long as a watermark, so that a write in place changes no length.
fn encode_journal(id: JournalId) -> Vec<u8> {
    let number = (id.0 | ID_FLAG).to_be_bytes();
    [&number[..], &crc32c(&number).to_be_bytes()].concat()
}

/// Returns the journal that the content of the file names.
pub(super) fn decode_journal(bytes: &[u8]) -> Option<JournalId> {
    let id = JournalId(u64::from_be_bytes(*bytes.first_chunk()?) & !ID_FLAG);
    if bytes == UNNAMED { Some(JournalId::UNNAMED) } else { (bytes == encode_journal(id)).then_some(id) }
}

/// The content of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Stated {
    /// There is no such file.
    Missing,
    /// The file is empty: the log was not closed.
    Empty,
    /// The log was not closed, and this journal may have its newest records.
    Journaled(JournalId),
    /// A high watermark, as the format defines it.
    Boundary(Offset),
    /// Invalid content. It is ignored with a warning.
    Nonsense,
}

/// Reads the file. An unreadable file counts as having no watermark, because a fault in it must not hide records.
pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Stated {
    let path = dir.join(HWM);
    match disk.metadata(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Stated::Missing,
        Ok(metadata) if metadata.kind == FileKind::File => {}
        _ => return Stated::Nonsense,
    }
    match disk.read_small(&path, READ_LIMIT) {
        Ok(bytes) if bytes.is_empty() => Stated::Empty,
        Ok(bytes) => decode_watermark(&bytes)
            .map(Stated::Boundary)
            .or_else(|| decode_journal(&bytes).map(Stated::Journaled))
            .unwrap_or(Stated::Nonsense),
        Err(_) => Stated::Nonsense,
    }
}

/// Returns true if the log in `dir` is open with a journal, or was not closed.
pub(crate) fn is_journaled(disk: &dyn Disk, dir: &Path) -> bool {
    read(disk, dir).is_journaled()
}

/// Returns the journal of the log in `dir`, if that is open or was not closed.
pub(crate) fn named_journal(disk: &dyn Disk, dir: &Path) -> Option<JournalId> {
    if let Stated::Journaled(id) = read(disk, dir) { Some(id) } else { None }
}

/// Returns true if the log in `dir` names a journal that `is_wanted`, or its file says nothing.
pub(crate) fn may_name(disk: &dyn Disk, dir: &Path, is_wanted: impl Fn(JournalId) -> bool) -> bool {
    match read(disk, dir) {
        Stated::Journaled(id) => is_wanted(id),
        stated => stated == Stated::Nonsense,
    }
}

impl Stated {
    pub(crate) fn is_journaled(&self) -> bool {
        matches!(self, Self::Journaled(_))
    }

    /// Returns the boundary in the file, or zero if there is none.
    pub(crate) fn committed(&self) -> Offset {
        if let Self::Boundary(boundary) = *self { boundary } else { Offset::ZERO }
    }

    /// Returns the boundary if it is plausible for a log that keeps `oldest..next`.
    pub(crate) fn boundary(&self, oldest: Offset, next: Offset) -> Option<Offset> {
        match *self {
            // Some file systems leave eight zeros after a power loss.
            Self::Boundary(Offset::ZERO) if next > Offset::ZERO => None,
            Self::Boundary(boundary) if boundary >= oldest => Some(boundary.min(next)),
            _ => None,
        }
    }
}

/// The `hwm` file of an open log.
#[derive(Debug, Clone)]
pub(crate) struct WatermarkFile {
    path: PathBuf,
    state: State,
    /// The journal that it names while the log is in use.
    journal: Option<JournalId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The file may hold a watermark.
    Stated,
    /// An attempt to empty it failed after the file was changed: a later fsync alone would prove nothing.
    Doubtful,
    /// The file is durably empty or absent, or names the journal.
    Released,
    /// The path is not a regular file. It holds no watermark and cannot be written.
    Blocked,
}

impl WatermarkFile {
    /// Returns the file of the partition in `dir`.
    pub(crate) fn new(disk: &dyn Disk, dir: &Path, journal: Option<JournalId>) -> Self {
        let path = dir.join(HWM);
        let state = match disk.metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && journal.is_none() => State::Released,
            Ok(metadata) if metadata.kind != FileKind::File => State::Blocked,
            // Another process emptied it, and its fsync may have failed or never happened.
            Ok(metadata) if metadata.len == 0 => State::Doubtful,
            _ => State::Stated,
        };
        if state == State::Blocked {
            tracing::warn!(path = %path.display(), "not a regular file; the high watermark cannot be kept across a close");
        }
        Self { path, state, journal }
    }

    /// Makes the next [`release`](Self::release) name another journal.
    pub(crate) fn join(&mut self, journal: JournalId) {
        self.journal = Some(journal);
        if self.state == State::Released {
            self.state = State::Stated;
        }
    }

    /// Durably empties or marks the file, once after an open. Does nothing once it has succeeded.
    pub(crate) fn release(&mut self, disk: &dyn Disk) -> Result<()> {
        if matches!(self.state, State::Released | State::Blocked) {
            return Ok(());
        }
        let _step = crate::trace::step("fsync").entered();
        if let Some(journal) = self.journal {
            // The process that has written the id may not have synced it.
            self.state = State::Doubtful;
            self.put(disk, &encode_journal(journal))?;
            self.state = State::Released;
            return Ok(());
        }
        let file = match disk.open(&self.path, OpenMode::ReadWrite) {
            Ok(file) => file,
            // There is no file to empty. Accept that only if the directory exists: a missing directory may come back
            // with the file, whose old watermark would hide what is committed now.
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.has_directory(disk) => {
                self.state = State::Released;
                return Ok(());
            }
            Err(error) => return Err(Error::io("open", &self.path, error)),
        };
        if self.state == State::Doubtful {
            // Change the file again, so that the fsync has something to write. A one-byte file is not a valid watermark
            // either.
            file.set_len(1).map_err(|error| Error::io("truncate", &self.path, error))?;
        }
        self.state = State::Doubtful;
        file.set_len(0).map_err(|error| Error::io("truncate", &self.path, error))?;
        file.sync_data().map_err(|error| Error::io("fsync", &self.path, error))?;
        self.state = State::Released;
        Ok(())
    }

    fn has_directory(&self, disk: &dyn Disk) -> bool {
        disk.metadata(parent_of(&self.path)).is_ok()
    }

    /// Durably writes the exact boundary, unless the file already holds it.
    pub(crate) fn write(&mut self, disk: &dyn Disk, boundary: Offset) -> Result<()> {
        self.put(disk, &encode_watermark(boundary))
    }

    fn put(&mut self, disk: &dyn Disk, bytes: &[u8]) -> Result<()> {
        if self.state == State::Blocked {
            return Ok(());
        }
        let (file, created) = match disk.open(&self.path, OpenMode::ReadWrite) {
            Ok(file) => (file, false),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                (open_file(disk, &self.path, OpenMode::CreateNew)?, true)
            }
            Err(error) => return Err(Error::io("open", &self.path, error)),
        };
        let mut found = [0; READ_LIMIT];
        let len = file.read_full_at(&mut found, 0).map_err(|error| Error::io("read", &self.path, error))?;
        if self.state == State::Stated && found.get(..len) == Some(bytes) {
            return Ok(());
        }
        self.state = State::Doubtful;
        file.write_all_at(bytes, 0).map_err(|(_, error)| Error::io("write", &self.path, error))?;
        if len > bytes.len() {
            file.set_len(bytes.len() as u64).map_err(|error| Error::io("truncate", &self.path, error))?;
        }
        file.sync_data().map_err(|error| Error::io("fsync", &self.path, error))?;
        if created {
            sync_dir(disk, parent_of(&self.path))?;
        }
        self.state = State::Stated;
        Ok(())
    }
}
