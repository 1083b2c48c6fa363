//! Handles running out of file descriptors. If an open fails for that reason, the registered holders close the
//! descriptors they do not need, and the open is retried once.

use std::{io, sync::Weak};

use crate::{error::is_out_of_descriptors, sync::RwLock};

/// A component that can temporarily close its file descriptors on request.
pub(crate) trait DescriptorHolder: std::fmt::Debug + Send + Sync {
    /// Closes descriptors that are not needed now. Called by a thread that opens a file. Must not wait for a
    /// lock that such a thread can hold. Returns true if a descriptor may be free now.
    fn close_unneeded(&self) -> bool;
}

#[derive(Debug, Default)]
pub(crate) struct Holders(RwLock<Vec<Weak<dyn DescriptorHolder>>>);

impl Holders {
    /// Adds a holder of descriptors.
    pub(crate) fn add(&self, holder: Weak<dyn DescriptorHolder>) {
        let mut holders = self.0.write();
        holders.retain(|other| other.strong_count() > 0);
        holders.push(holder);
    }

    /// Asks every holder to close unneeded descriptors. Returns true if a descriptor may be free now.
    pub(crate) fn close_unneeded(&self) -> bool {
        let holders: Vec<_> = self.0.read().iter().filter_map(Weak::upgrade).collect();
        // Not `any`: every holder must be asked.
        holders.iter().filter(|holder| holder.close_unneeded()).count() > 0
    }

    /// Runs `call`, and once more if it found no descriptor and one may be free now.
    pub(super) fn retry<T>(&self, call: impl Fn() -> io::Result<T>) -> io::Result<T> {
        match call() {
            Err(error) if is_out_of_descriptors(&error) && self.close_unneeded() => call(),
            done => done,
        }
    }
}
