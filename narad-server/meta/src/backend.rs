//! Stores redb's file through the engine's [`Disk`](narad_core::disk::Disk), so that tests can inject disk faults into
//! the metadata.
//!
//! It reports a sync of a commit as done only if it was, and every error names the file.

use std::{
    collections::VecDeque,
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use narad_core::{disk::File, internal::FileExt};
use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

/// The size of redb's pages in bytes.
pub(super) const PAGE_BYTES: u64 = 4096;

/// One open file of redb. Dropping it closes the file and releases its lock.
#[derive(Debug)]
pub(super) struct DiskBackend {
    file: Box<dyn File>,
    path: PathBuf,
    /// True after a failed sync. The operating system may have dropped the unwritten data, and a later sync would
    /// succeed without it.
    sync_failed: AtomicBool,
    held: Arc<HeldHeaders>,
}

/// The headers that an open on a full disk has not written yet. Until the next other change writes them in their order,
/// the file is as if that open had not begun.
#[derive(Debug, Default)]
pub(super) struct HeldHeaders {
    takes_more: AtomicBool,
    headers: Mutex<VecDeque<Vec<u8>>>,
}

impl HeldHeaders {
    /// Says whether writes of the header wait in memory. They must not once a transaction can begin.
    pub(super) fn take_more(&self, takes_more: bool) {
        self.takes_more.store(takes_more, Ordering::Release);
    }
}

impl DiskBackend {
    /// Creates a backend over `file`. Errors name `path`.
    pub(super) fn new(file: Box<dyn File>, path: PathBuf) -> Self {
        Self { file, path, sync_failed: AtomicBool::new(false), held: Arc::default() }
    }

    pub(super) fn held_headers(&self) -> Arc<HeldHeaders> {
        Arc::clone(&self.held)
    }

    fn write_held(&self) -> Result<(), BackendError> {
        let mut headers = self.held.headers.lock();
        while let Some(header) = headers.front() {
            self.write_now(0, header)?;
            self.sync_data()?;
            headers.pop_front();
        }
        Ok(())
    }

    fn write_now(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.file.write_all_at(data, offset).map_err(|(_, error)| self.named("write", &error))
    }

    /// Adds the file's name to an error and keeps its kind, so that a full disk is still recognized.
    fn named(&self, op: &str, error: &io::Error) -> BackendError {
        io::Error::new(error.kind(), format!("{op} {}: {error}", self.path.display())).into()
    }
}

impl StorageBackend for DiskBackend {
    /// Returns the file's length, rounded down to whole pages. A power loss while the file grows may leave part of a
    /// page. It holds no data, because redb syncs the new length before it uses it.
    fn len(&self) -> Result<u64, BackendError> {
        let len = self.file.len().map_err(|error| self.named("stat", &error))?;
        Ok(len - len % PAGE_BYTES)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read_exact_at(out, offset).map_err(|error| self.named("read", &error))?;
        if offset < PAGE_BYTES {
            for header in &*self.held.headers.lock() {
                out.iter_mut()
                    .zip(header.iter().skip(offset as usize))
                    .for_each(|(byte, held)| *byte = *held);
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.write_held()?;
        self.file.set_len(len).map_err(|error| self.named("resize", &error))
    }

    /// # Errors
    /// After one failure, every call fails until the file is opened again.
    fn sync_data(&self) -> Result<(), BackendError> {
        if self.sync_failed.load(Ordering::Acquire) {
            let refused = format!("sync {}: an earlier sync failed, open the file anew", self.path.display());
            return Err(io::Error::other(refused).into());
        }
        self.file.sync_data().map_err(|error| {
            self.sync_failed.store(true, Ordering::Release);
            self.named("sync", &error)
        })
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let is_header = offset == 0 && data.len() as u64 <= PAGE_BYTES;
        if is_header && self.held.takes_more.load(Ordering::Acquire) {
            self.held.headers.lock().push_back(data.to_vec());
            return Ok(());
        }
        self.write_held()?;
        self.write_now(offset, data)
    }
}

#[cfg(test)]
mod tests {
    use std::{assert_matches, io::ErrorKind, path::Path};

    use narad_core::{
        disk::{Disk, OpenMode},
        internal::testkit::{CallKind, Failure, Fault},
        testkit::SimDisk,
    };

    use super::*;

    fn backend() -> (SimDisk, DiskBackend) {
        let (disk, path) = (SimDisk::new(1), Path::new("/meta.redb"));
        let file = disk.open(path, OpenMode::CreateNew).unwrap();
        (disk, DiskBackend::new(file, path.to_owned()))
    }

    #[test]
    fn after_a_failed_sync_no_sync_succeeds() {
        let (disk, backend) = backend();
        backend.write(0, &[1; 600]).unwrap();
        disk.inject(Fault::fail(CallKind::SyncData, Failure::NoSpace));
        let first = backend.sync_data().unwrap_err();
        assert_matches!(&first, BackendError::Io(error) if error.kind() == ErrorKind::StorageFull);
        for error in [first, backend.sync_data().unwrap_err()] {
            assert!(error.to_string().contains("/meta.redb"), "{error}");
        }
        assert_eq!(disk.count(CallKind::SyncData), 1, "the second is not even asked of the disk");
    }

    #[test]
    fn a_read_beyond_the_end_is_an_error_and_a_part_of_a_page_is_none() {
        let (_disk, backend) = backend();
        backend.set_len(PAGE_BYTES + 512).unwrap();
        assert_eq!(backend.len().unwrap(), PAGE_BYTES);
        let error = backend.read(PAGE_BYTES, &mut [0; 1024]).unwrap_err();
        assert_matches!(error, BackendError::Io(error) if error.kind() == ErrorKind::UnexpectedEof);
    }
}
