//! Reads the entries that a former journal still has, and what they prove despite its damage.

use foldhash::HashMap;

use super::{
    accounts::sort,
    entry::{Entry, journal_entries},
    folders::{Folder, Lack, walk},
};
use crate::{
    disk::{
        Disk, OpenMode,
        files::{open_file, read_chunks, unusable},
    },
    error::Result,
    format::{Offset, Record},
    identity::LogIdentity,
    log::{MARKER_HEADER, inspect::Inspected},
};

/// The entries of a folder.
#[derive(Debug, Default)]
pub(super) struct Remains {
    logs: HashMap<LogIdentity, OfLog>,
    /// True if the damaged bytes had the marker of a transaction.
    pub(super) has_lost_marker: bool,
}

#[derive(Debug, Default)]
struct OfLog {
    entries: Vec<Entry>,
    floor: Offset,
    /// True if it has committed after all damage.
    has_gone_on: bool,
}

impl Remains {
    pub(super) fn read(disk: &dyn Disk, folder: &Folder) -> Result<Self> {
        let mut remains = Self::default();
        if folder.lack == Some(Lack::Mixed) {
            return Ok(remains);
        }
        let from = folder.start.map_or(Offset::ZERO, |start| start.offset);
        let whole_from = if let Some(Lack::Before(offset)) = folder.lack { offset } else { Offset::MAX };
        // A checkpoint writes old entries again. Only one from this time on was committed after the damage.
        let mut later_ms = None;
        let mut damaged = Vec::new();
        let mut outcome = Ok(());
        walk(disk, &folder.dir, |found| match found {
            Inspected::Damaged { segment, pos, bytes } => {
                damaged.push((segment.to_owned(), pos..pos + bytes))
            }
            Inspected::Record { record, .. } if record.offset >= from => {
                let time = record.committed_at_ms;
                let since_ms = if record.offset < whole_from {
                    later_ms = Some(time.saturating_add(1));
                    i64::MAX
                } else {
                    *later_ms.get_or_insert(time)
                };
                outcome = outcome.and(remains.add(&record, since_ms));
            }
            _ => {}
        })?;
        outcome.map_err(|reason| unusable(&folder.dir, reason))?;
        remains.logs.values_mut().for_each(|log| sort(&mut log.entries));
        for (path, part) in damaged {
            read_chunks(&*open_file(disk, &path, OpenMode::Read)?, &path, part, |chunk, _| {
                remains.has_lost_marker |= memchr::memmem::find(chunk, MARKER_HEADER.as_bytes()).is_some();
                Ok(())
            })?;
        }
        Ok(remains)
    }

    fn add(&mut self, record: &Record, since_ms: i64) -> Result<(), &'static str> {
        for (log, entry) in journal_entries(record)? {
            let log = self.logs.entry(log).or_default();
            match entry {
                Some(entry) if entry.count == 0 => log.floor = log.floor.max(entry.first),
                Some(entry) => {
                    log.has_gone_on |= entry.committed_at_ms >= since_ms;
                    log.entries.push(entry.detached());
                }
                None => *log = OfLog::default(),
            }
        }
        Ok(())
    }

    /// Returns the entries of a log, by their first offset.
    pub(super) fn entries_of(&self, log: &LogIdentity) -> &[Entry] {
        self.logs.get(log).map(|log| log.entries.as_slice()).unwrap_or_default()
    }

    /// Returns the offset below which the records of a log are void.
    pub(super) fn floor_of(&self, log: &LogIdentity) -> Offset {
        self.logs.get(log).map_or(Offset::ZERO, |log| log.floor)
    }

    /// Returns true if the log's last entry is certainly there. Its offsets then show whether it has lost others.
    pub(super) fn has_end_of(&self, log: &LogIdentity) -> bool {
        self.logs.get(log).is_some_and(|log| log.has_gone_on)
    }
}
