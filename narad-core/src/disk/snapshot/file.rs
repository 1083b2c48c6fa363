//! A `File` wrapper that saves old bytes for the snapshot before they are changed.

use std::{
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use super::disk::CurrentSnapshot;
use crate::disk::{Access, File, FileId, fullness::Fullness};

#[derive(Debug)]
pub(super) struct WatchedFile {
    file: Box<dyn File>,
    path: Box<Path>,
    latest: Arc<CurrentSnapshot>,
    fsyncs: Arc<AtomicU64>,
    fullness: Arc<Fullness>,
}

impl WatchedFile {
    pub(super) fn new(
        file: Box<dyn File>,
        path: Box<Path>,
        latest: Arc<CurrentSnapshot>,
        fsyncs: Arc<AtomicU64>,
        fullness: Arc<Fullness>,
    ) -> Self {
        Self { file, path, latest, fsyncs, fullness }
    }
}

impl File for WatchedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        let range = offset..offset.saturating_add(buf.len() as u64);
        let write = || self.file.write_at(buf, offset);
        self.fullness
            .watch(&self.path, self.latest.change(|taken| taken.keep_bytes(&*self.file, range), write))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.fsyncs.fetch_add(1, Ordering::Relaxed);
        self.fullness.watch(&self.path, self.file.sync_data())
    }

    fn sync_in_order(&self) -> io::Result<()> {
        self.fsyncs.fetch_add(1, Ordering::Relaxed);
        self.fullness.watch(&self.path, self.file.sync_in_order())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let set = || self.file.set_len(len);
        self.fullness
            .watch(&self.path, self.latest.change(|taken| taken.keep_bytes(&*self.file, len..u64::MAX), set))
    }

    fn advise(&self, access: Access) {
        self.file.advise(access);
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn id(&self) -> io::Result<Option<FileId>> {
        self.file.id()
    }

    fn is_unlinked(&self) -> io::Result<bool> {
        // The snapshot may need the content, so its space must not be freed yet.
        Ok(self.file.is_unlinked()? && !self.latest.needs(&*self.file))
    }
}
