//! A `Disk` wrapper that handles running out of file descriptors. If an open fails for that reason, it asks the
//! registered holders to close the descriptors they do not need, and retries once.

use std::{
    io,
    path::Path,
    sync::{Arc, Weak},
};

use super::{DirEntry, Disk, File, Metadata, OpenMode, Replica};
use crate::{error::is_out_of_descriptors, sync::RwLock};

/// A component that can temporarily close its file descriptors on request.
pub(crate) trait DescriptorHolder: std::fmt::Debug + Send + Sync {
    /// Closes descriptors that are not needed now. Called by a thread that opens a file. Must not wait for a
    /// lock that such a thread can hold. Returns true if a descriptor may be free now.
    fn close_unneeded(&self) -> bool;
}

#[derive(Debug)]
pub(crate) struct RetryingDisk {
    disk: Arc<dyn Disk>,
    holders: RwLock<Vec<Weak<dyn DescriptorHolder>>>,
}

impl RetryingDisk {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, holders: RwLock::default() }
    }

    /// Adds a holder of descriptors.
    pub(crate) fn add_holder(&self, holder: Weak<dyn DescriptorHolder>) {
        let mut holders = self.holders.write();
        holders.retain(|other| other.strong_count() > 0);
        holders.push(holder);
    }

    /// Asks every holder to close unneeded descriptors. Returns true if a descriptor may be free now.
    pub(crate) fn close_unneeded(&self) -> bool {
        let holders: Vec<_> = self.holders.read().iter().filter_map(Weak::upgrade).collect();
        // Not `any`: every holder must be asked.
        holders.iter().filter(|holder| holder.close_unneeded()).count() > 0
    }

    fn retry_if_out_of_descriptors<T>(&self, call: impl Fn(&dyn Disk) -> io::Result<T>) -> io::Result<T> {
        match call(&*self.disk) {
            Err(error) if is_out_of_descriptors(&error) => {
                if self.close_unneeded() {
                    call(&*self.disk)
                } else {
                    Err(error)
                }
            }
            done => done,
        }
    }
}

impl Disk for RetryingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        self.retry_if_out_of_descriptors(|disk| disk.open(path, mode))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.retry_if_out_of_descriptors(|disk| disk.list(path))
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.disk.metadata(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        // Only opening the directory can fail for lack of a descriptor, so nothing was synced before the retry.
        self.retry_if_out_of_descriptors(|disk| disk.sync_dir(path))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.retry_if_out_of_descriptors(|disk| disk.lock(path))
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        self.disk.available_bytes(path)
    }

    fn replica(&self) -> Option<&dyn Replica> {
        self.disk.replica()
    }
}
