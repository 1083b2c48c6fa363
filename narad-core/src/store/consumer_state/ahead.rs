//! Writes consumer positions to the two slots of `consumer.ahead`, and keeps the file open. One slot, the anchor, is
//! known to be durable. The other, the window, is overwritten.
//!
//! The anchor is never written to, so whatever a crash does to the window, the newest durable record survives.

use std::path::PathBuf;

use super::ConsumerPosition;
use crate::{
    Error, Result,
    disk::{Disk, File, FileExt},
    format::{AHEAD_SLOT_LEN, AheadRecord, AheadSlots},
    store::{
        files::{open_or_create, sync_dir},
        layout::PartitionPaths,
    },
};

#[derive(Debug)]
pub(super) struct AheadFile {
    file: Box<dyn File>,
    path: PathBuf,
    /// The slot that is written. The other one is the anchor, or still empty.
    window: usize,
    sequence: u64,
    unsynced: bool,
    /// The slot that was last written, without the zeros at its end.
    written: Vec<u8>,
}

impl AheadFile {
    /// Opens or creates the file. The newest record is written again unchanged, and synced. Otherwise it might exist
    /// only in the page cache and could not serve as the anchor. A sync alone is not enough, because pages look clean
    /// after a failed sync.
    pub(super) fn open(disk: &dyn Disk, paths: &PartitionPaths) -> Result<Self> {
        let path = paths.consumer_ahead();
        let file = open_or_create(disk, &path)?;
        let mut bytes = vec![0; 2 * AHEAD_SLOT_LEN];
        let len = file.read_full_at(&mut bytes, 0).map_err(|error| Error::io("read", &path, error))?;
        if len < bytes.len() {
            file.set_len(bytes.len() as u64).map_err(|error| Error::io("truncate", &path, error))?;
        }
        let slots = AheadSlots::decode(&bytes);
        let mut ahead = Self { file, path, window: 0, sequence: 0, unsynced: false, written: Vec::new() };
        if let Some((anchor, record)) = slots.newest() {
            ahead.put(anchor, record)?;
            (ahead.window, ahead.sequence) = (1 - anchor, record.sequence);
        }
        ahead.sync_file()?;
        sync_dir(disk, paths.dir())?;
        if ahead.sequence == u64::MAX
            && let Some((anchor, record)) = slots.newest()
        {
            ahead.start_over(anchor, record)?;
        }
        Ok(ahead)
    }

    /// Restarts the sequence after its largest value. The first sequence number is written with the same position to
    /// the other slot before the slot with the largest number is emptied. So the file holds the same position after any
    /// crash.
    fn start_over(&mut self, anchor: usize, record: &AheadRecord) -> Result<()> {
        let first = AheadRecord { sequence: 1, ..record.clone() };
        self.put(1 - anchor, &first)?;
        self.sync_file()?;
        self.put_bytes(anchor, &[0; AHEAD_SLOT_LEN])?;
        self.sync_file()?;
        (self.window, self.sequence) = (anchor, first.sequence);
        Ok(())
    }

    /// Writes the position to the window, in the page cache. It survives a crash of the process, and a power loss only
    /// after [`sync`](Self::sync). After an error the content of the window is unknown, and it must be written again.
    pub(super) fn write(&mut self, position: &ConsumerPosition) -> Result<()> {
        self.sequence += 1;
        let record = AheadRecord {
            sequence: self.sequence,
            frontier: position.frontier,
            acked: position.acked.clone(),
        };
        self.unsynced = true;
        let (bytes, kept) = record.encode();
        self.written.clear();
        self.written
            .extend(bytes.iter().take(bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1)));
        self.put_bytes(self.window, &bytes)?;
        if kept < position.acked.len() {
            let dropped = position.acked.len() - kept;
            tracing::debug!(file = %self.path.display(), dropped, "more settled out of order than the file holds");
        }
        Ok(())
    }

    /// Writes a record to a slot.
    fn put(&self, slot: usize, record: &AheadRecord) -> Result<()> {
        self.put_bytes(slot, &record.encode().0)
    }

    fn put_bytes(&self, slot: usize, bytes: &[u8]) -> Result<()> {
        let written = self.file.write_all_at(bytes, (slot * AHEAD_SLOT_LEN) as u64);
        written.map_err(|(_, error)| Error::io("write", &self.path, error))
    }

    fn sync_file(&self) -> Result<()> {
        self.file.sync_data().map_err(|error| Error::io("fsync", &self.path, error))
    }

    /// Makes the window durable. It becomes the anchor, and the old anchor the window. On an error the roles do not
    /// change, and the whole window must be written again.
    pub(super) fn sync(&mut self) -> Result<()> {
        self.sync_file()?;
        self.window = 1 - self.window;
        self.unsynced = false;
        Ok(())
    }

    /// Returns the window if it is not synced, or else nothing.
    pub(super) fn unsynced_slot(&self) -> &[u8] {
        if self.unsynced { &self.written } else { &[] }
    }

    /// Makes the newer of the file and an [`unsynced_slot`](Self::unsynced_slot) durable.
    pub(super) fn restore(disk: &dyn Disk, paths: &PartitionPaths, slot: &[u8]) -> Result<()> {
        let mut slot = slot.to_vec();
        slot.resize(AHEAD_SLOT_LEN, 0);
        // After a very large sequence, the file may have started over.
        let record = AheadRecord::decode(&slot).filter(|record| record.sequence < u64::MAX / 2);
        let Some(record) = record else { return Ok(()) };
        let ahead = Self::open(disk, paths)?;
        if record.sequence <= ahead.sequence {
            return Ok(());
        }
        ahead.put_bytes(ahead.window, &slot)?;
        ahead.sync_file()
    }

    /// Returns true if something was written since the last sync.
    pub(super) fn is_unsynced(&self) -> bool {
        self.unsynced
    }
}
