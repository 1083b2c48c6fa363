//! Writes and reads `consumer.details-0` and `consumer.details-1`.
//!
//! One file is the anchor, which is known to be durable. The other is the window, which is overwritten. Changes are
//! appended to the anchor, and nothing in it is overwritten. So the newest durable details survive every crash.

use std::path::PathBuf;

use super::details::SMALL;
use crate::{
    Error, Result,
    disk::{Disk, DiskExt, File, FileExt, FileKind, Metadata},
    format::DetailsRecord,
    store::{
        files::{open_or_create, stat, sync_dir},
        layout::PartitionPaths,
    },
};

/// Below this many bytes, a file is quickly read and written again.
const QUICK: u64 = 128 << 10;

/// The valid records of one file: whole details, and the changes behind them.
#[derive(Debug, Default)]
pub(super) struct Stored {
    sequence: u64,
    /// The contents of the records, one after the other.
    pub(super) content: Vec<u8>,
    /// The records as the file has them.
    bytes: Vec<u8>,
}

impl Stored {
    fn decode(mut bytes: Vec<u8>) -> Option<Self> {
        let first = DetailsRecord::decode(&bytes)?;
        let mut end = first.encoded_len();
        let DetailsRecord { sequence, mut content } = first;
        // Records with another sequence are left from earlier details.
        while let Some(change) =
            bytes.get(end..).and_then(DetailsRecord::decode).filter(|change| change.sequence == sequence)
        {
            end += change.encoded_len();
            content.extend(change.content);
        }
        bytes.truncate(end);
        Some(Self { sequence, content, bytes })
    }
}

/// Bytes that were written and not synced.
#[derive(Debug)]
struct Unsynced {
    /// The index of their file.
    file: usize,
    at: u64,
    bytes: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct DetailsFiles {
    files: [(Box<dyn File>, PathBuf); 2],
    /// The index of the file that gets the next whole details. The other one is the anchor.
    window: usize,
    sequence: u64,
    /// The bytes of the newest whole details, and of the changes behind them.
    whole_len: u64,
    changes_len: u64,
    unsynced: Option<Unsynced>,
    /// True if their sync has failed. Their pages then look clean, so they must be written again.
    has_failed: bool,
}

impl DetailsFiles {
    /// Opens both files. Creates them only if there are details to write. Call [`write`](Self::write) next.
    pub(super) fn open(disk: &dyn Disk, paths: &PartitionPaths, content: &[u8]) -> Result<Option<Self>> {
        let newest = newest(read(disk, paths)?);
        if newest.is_none() && content.is_empty() {
            return Ok(None);
        }
        let [first, second] = paths.consumer_details();
        let files = [(open_or_create(disk, &first)?, first), (open_or_create(disk, &second)?, second)];
        let empty = || (1, Stored { bytes: DetailsRecord::default().encode(), ..Stored::default() });
        let (anchor, Stored { sequence, bytes, .. }) = newest.unwrap_or_else(empty);
        let mut details = Self {
            files,
            window: anchor,
            sequence,
            whole_len: 0,
            changes_len: 0,
            unsynced: None,
            has_failed: false,
        };
        // Make the newest details durable. If they were only in the page cache, they could not serve as the anchor.
        details.fill_window(bytes)?;
        details.sync()?;
        sync_dir(disk, paths.dir())?;
        Ok(Some(details))
    }

    /// Writes whole details to the window, in the page cache. After an error they must be written again.
    pub(super) fn write(&mut self, content: Vec<u8>) -> Result<()> {
        self.sequence = self.sequence.saturating_add(1);
        self.fill_window(DetailsRecord { sequence: self.sequence, content }.encode())
    }

    fn fill_window(&mut self, bytes: Vec<u8>) -> Result<()> {
        self.put(self.window, 0, &bytes)?;
        self.whole_len = bytes.len() as u64;
        self.changes_len = 0;
        self.unsynced = Some(Unsynced { file: self.window, at: 0, bytes });
        Ok(())
    }

    /// Returns the record in the window if it is small and not synced, or else nothing.
    pub(super) fn unsynced_whole(&self) -> &[u8] {
        let most = SMALL + DetailsRecord::default().encoded_len() as u64;
        match &self.unsynced {
            Some(unsynced) if unsynced.file == self.window && self.whole_len <= most => &unsynced.bytes,
            _ => &[],
        }
    }

    /// Makes the newer of the files and an [`unsynced_whole`](Self::unsynced_whole) durable.
    pub(super) fn restore(disk: &dyn Disk, paths: &PartitionPaths, bytes: &[u8]) -> Result<()> {
        let Some(record) = DetailsRecord::decode(bytes) else { return Ok(()) };
        let Some(mut files) = Self::open(disk, paths, &[])? else { return Ok(()) };
        if record.sequence > files.sequence {
            files.fill_window(bytes.to_vec())?;
        }
        files.sync()
    }

    /// Returns true if the newest whole details are durable. Only then is their sequence never used again, so that no
    /// later details can be taken to have their changes.
    pub(super) fn can_append(&self) -> bool {
        self.unsynced.as_ref().is_none_or(|unsynced| unsynced.file != self.window)
    }

    /// Writes changes behind the anchor's, in the page cache. After an error, whole details must be written.
    pub(super) fn append(&mut self, content: Vec<u8>) -> Result<()> {
        if content.is_empty() {
            return Ok(());
        }
        let bytes = DetailsRecord { sequence: self.sequence, content }.encode();
        let file = 1 - self.window;
        let at = self.whole_len + self.changes_len;
        self.put(file, at, &bytes)?;
        self.changes_len += bytes.len() as u64;
        self.unsynced.get_or_insert(Unsynced { file, at, bytes: Vec::new() }).bytes.extend(bytes);
        Ok(())
    }

    /// Returns true if writing the details whole costs no more than their changes have.
    pub(super) fn has_many_changes(&self) -> bool {
        self.changes_len >= self.whole_len.max(QUICK)
    }

    /// Returns true if opening the files again would delay the next changes.
    pub(super) fn is_slow_to_open(&self) -> bool {
        self.whole_len > QUICK
    }

    fn put(&self, file: usize, at: u64, bytes: &[u8]) -> Result<()> {
        let (file, path) = self.file(file);
        file.write_all_at(bytes, at).map_err(|(_, error)| Error::io("write", path, error))
    }

    /// Makes what was written durable. A window then becomes the anchor, and the old anchor the window.
    pub(super) fn sync(&mut self) -> Result<()> {
        let Some(unsynced) = &self.unsynced else { return Ok(()) };
        let index = unsynced.file;
        if self.has_failed {
            self.put(index, unsynced.at, &unsynced.bytes)?;
        }
        let (file, path) = self.file(index);
        let synced = file.sync_data().map_err(|error| Error::io("fsync", path, error));
        self.has_failed = synced.is_err();
        synced?;
        self.window = 1 - index;
        self.unsynced = None;
        Ok(())
    }

    fn file(&self, index: usize) -> &(Box<dyn File>, PathBuf) {
        let [first, second] = &self.files;
        if index == 0 { first } else { second }
    }
}

pub(super) fn read(disk: &dyn Disk, paths: &PartitionPaths) -> Result<[Option<Stored>; 2]> {
    let [first, second] = paths.consumer_details();
    let read = |path: PathBuf| match stat(disk, &path)? {
        None => Ok(None),
        Some(Metadata { kind: FileKind::File, len, .. }) => {
            let bytes = disk.read_small(&path, usize::try_from(len).unwrap_or(usize::MAX));
            let stored = Stored::decode(bytes.map_err(|error| Error::io("read", &path, error))?);
            if stored.is_none() && len > 0 {
                tracing::warn!(file = %path.display(), "no valid details in it; passed over");
            }
            Ok(stored)
        }
        Some(_) => {
            tracing::warn!(file = %path.display(), "not a regular file; passed over");
            Ok(None)
        }
    };
    Ok([read(first)?, read(second)?])
}

/// Returns the details with the higher sequence and the index of their file.
pub(super) fn newest([first, second]: [Option<Stored>; 2]) -> Option<(usize, Stored)> {
    let found = [(0, first), (1, second)].into_iter().filter_map(|(index, stored)| Some((index, stored?)));
    found.max_by_key(|(_, stored)| stored.sequence)
}
