//! Marks of how far the files of a data directory have come, and their format. They lie outside those files.
//!
//! A file that is cut or older looks like one that was never longer, and a removed one like one that was deleted on
//! purpose. The marks tell them apart. A mark must never be ahead of what survives a power loss.
//!
//! Each line of the file has a checksum and the marks that have changed. A damaged line only takes its marks away.

use std::{collections::HashMap, io, path::Path};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{Inner, Log};
use crate::{
    disk::{Disk, DiskExt},
    format::{Offset, crc32c},
    identity::{Incarnation, LogIdentity, PartitionId},
};

/// What a mark measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MarkOf {
    /// The version of the metadata.
    Meta,
    /// The number of commits to the tables of coordinators.
    Tables,
    /// The high watermark of a partition.
    Log(Incarnation, PartitionId),
    /// The oldest offset of a partition.
    Start(Incarnation, PartitionId),
}

/// The marks of a data directory. A store raises those of its logs, and its owner writes all to a file.
#[derive(Debug, Default)]
pub struct Reached {
    /// The logs of this incarnation get no marks.
    pub ignored: Option<Incarnation>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    all: HashMap<MarkOf, u64>,
    changed: HashMap<MarkOf, u64>,
}

impl State {
    fn set(&mut self, of: MarkOf, mark: u64) {
        if self.all.insert(of, mark) != Some(mark) {
            self.changed.insert(of, mark);
        }
    }
}

impl Reached {
    /// The name of the file in the data directory.
    pub const FILE: &str = "reached";

    /// Reads the marks of the data directory `root`. Skips damaged lines.
    ///
    /// # Errors
    /// The file is missing or cannot be read.
    pub fn read(disk: &dyn Disk, root: &Path) -> io::Result<Self> {
        let path = root.join(Self::FILE);
        let len = usize::try_from(disk.metadata(&path)?.len).map_err(io::Error::other)?;
        let bytes = disk.read_small(&path, len)?;
        let all = bytes.split(|&byte| byte == b'\n').filter_map(decode).flatten().collect();
        Ok(Self { ignored: None, state: Mutex::new(State { all, ..State::default() }) })
    }

    /// Returns the line of the file that has `marks`.
    ///
    /// # Errors
    /// They cannot be written as JSON.
    pub fn line(marks: &[(MarkOf, u64)]) -> io::Result<Vec<u8>> {
        let json = serde_json::to_vec(marks)?;
        Ok([checksum(&json).as_bytes(), &json, b"\n"].concat())
    }

    /// Returns a mark, if there is one.
    pub fn get(&self, of: MarkOf) -> Option<u64> {
        self.state.lock().all.get(&of).copied()
    }

    /// Sets a mark, also to a lower value.
    pub fn set(&self, of: MarkOf, mark: u64) {
        self.state.lock().set(of, mark);
    }

    /// Returns all marks.
    pub fn all(&self) -> Vec<(MarkOf, u64)> {
        self.state.lock().all.iter().map(|(of, mark)| (*of, *mark)).collect()
    }

    /// Returns the marks that have changed since the last call.
    pub fn take_changed(&self) -> Vec<(MarkOf, u64)> {
        std::mem::take(&mut self.state.lock().changed).into_iter().collect()
    }

    /// Removes a mark.
    pub fn forget(&self, of: MarkOf) {
        let mut state = self.state.lock();
        state.all.remove(&of);
        state.changed.remove(&of);
    }

    /// Returns the high watermark that a log is known to have had, or zero.
    pub fn end_of(&self, log: &LogIdentity) -> Offset {
        self.offset(log, MarkOf::Log).unwrap_or_default()
    }

    /// Returns an offset below which a log has deleted all records. Its file `start` has each later removal. `None` if
    /// the log has no mark: an earlier release, or another broker, may then have removed segments without a trace.
    pub fn start_of(&self, log: &LogIdentity) -> Option<Offset> {
        self.offset(log, MarkOf::Start)
    }

    fn offset(&self, log: &LogIdentity, of: fn(Incarnation, PartitionId) -> MarkOf) -> Option<Offset> {
        Offset::new(self.get(of(log.incarnation?, log.partition))?)
    }

    /// Raises the marks of a log that keeps the offsets from `start` up to `end`. One that never had a record gets none.
    fn raise(&self, log: &LogIdentity, start: Offset, end: Offset) {
        let Some(id) = log.incarnation.filter(|_| end > Offset::ZERO) else { return };
        let mut state = self.state.lock();
        for (of, mark) in [(MarkOf::Start(id, log.partition), start), (MarkOf::Log(id, log.partition), end)] {
            if state.all.get(&of).is_none_or(|known| *known < mark.get()) {
                state.set(of, mark.get());
            }
        }
    }
}

impl Log {
    /// Raises the log's marks to the offsets that it has now. A close does that too.
    pub(crate) fn raise_marks(&self) {
        self.0.raise_marks();
    }
}

impl Inner {
    pub(super) fn raise_marks(&self) {
        if let Some(marks) = &self.options.marks {
            marks.raise(&self.options.identity, self.oldest_offset(), self.high_watermark());
        }
    }
}

fn checksum(json: &[u8]) -> String {
    format!("{:08x} ", crc32c(json))
}

fn decode(line: &[u8]) -> Option<Vec<(MarkOf, u64)>> {
    let (stated, json) = line.split_at_checked(9)?;
    if stated == checksum(json).as_bytes() { serde_json::from_slice(json).ok() } else { None }
}
