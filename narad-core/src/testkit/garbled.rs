//! A test disk that scrambles the stored bytes and transfers one byte per call.
//!
//! It exposes two mistakes at once: code that bypasses `Disk` reads nonsense, and code that treats a short read or
//! write as complete loses bytes.

use std::{io, path::Path};

use crate::disk::{DirEntry, Disk, File, FileId, Metadata, OpenMode};

/// Added to each byte on its way to the disk, so that no byte is stored unchanged.
const SHIFT: u8 = 0x5B;

/// Wraps a disk. Changes the bytes of its files, and transfers one byte for each read and write. Names, lengths, syncs
/// and errors are those of the inner disk.
#[derive(Debug, Clone, Default)]
pub struct Garbled<D>(D);

impl<D: Disk> Garbled<D> {
    /// Wraps `disk`.
    pub fn new(disk: D) -> Self {
        Self(disk)
    }

    /// Decodes bytes stored on the inner disk.
    pub fn clear(stored: &[u8]) -> Vec<u8> {
        stored.iter().map(|byte| byte.wrapping_sub(SHIFT)).collect()
    }
}

impl<D: Disk> Disk for Garbled<D> {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        Ok(Box::new(GarbledFile(self.0.open(path, mode)?)))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.0.list(path)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.0.metadata(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.0.remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(GarbledFile(self.0.lock(path)?)))
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        self.0.available_bytes(path)
    }
}

#[derive(Debug)]
struct GarbledFile(Box<dyn File>);

impl File for GarbledFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let Some(first) = buf.get_mut(..1) else { return Ok(0) };
        let read = self.0.read_at(first, offset)?;
        for byte in &mut first[..read] {
            *byte = byte.wrapping_sub(SHIFT);
        }
        Ok(read)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        let Some(first) = buf.first() else { return Ok(0) };
        if offset > self.0.len()? {
            self.set_len(offset)?;
        }
        self.0.write_at(&[first.wrapping_add(SHIFT)], offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    /// Bytes added by extending the file must read as zeros, so the garbled form of zero is stored there.
    fn set_len(&self, len: u64) -> io::Result<()> {
        let old = self.0.len()?;
        self.0.set_len(len)?;
        for offset in old..len {
            self.0.write_at(&[SHIFT], offset)?;
        }
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn id(&self) -> io::Result<Option<FileId>> {
        self.0.id()
    }

    fn is_unlinked(&self) -> io::Result<bool> {
        self.0.is_unlinked()
    }
}
