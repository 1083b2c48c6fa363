//! Frees the resources of an idle log: preallocated space and file descriptors. Touches nothing that has unsynced data,
//! and never waits for other users of the log.

use super::{Log, buffer::Gate};

impl Log {
    /// Durably frees the space (at most 1 MiB) that was preallocated after the frames of a busy log, unless the log
    /// is in use. The store calls it for idle logs. Costs an fsync if there is such space. A crash during this call
    /// loses no record.
    pub fn release_space(&self) {
        let Some(mut writer) = self.0.writer.try_lock() else { return };
        let is_idle = {
            let buffer = self.0.buffer.lock();
            matches!(buffer.gate, Gate::Open) && buffer.since().is_none()
        };
        if is_idle
            && !writer.has_uncommitted()
            && let Err(error) = writer.trim(&**self.0.runtime.disk())
        {
            tracing::warn!(log = %self.0.options.identity, %error, "could not give back the space of an idle log");
        }
    }

    /// Closes every file descriptor of a log that is idle and clean: nothing is appended, unsynced or uncommitted, no
    /// commit is running, and the log is not poisoned. Returns true if the log now holds none but its lock. A read in progress keeps
    /// its own. Also frees the memory kept for the next frames. Never waits.
    ///
    /// Nothing else changes. The next write or read opens its file again, so it can fail for lack of a descriptor
    /// ([`crate::Error::is_out_of_descriptors`]). Nothing is lost then, and a retry may succeed. If the active segment is
    /// missing or its length has changed, commits fail with `Unusable` and do not touch the file.
    pub fn release_files(&self) -> bool {
        // Another thread writes: the log is not idle.
        let Some(mut writer) = self.0.writer.try_lock() else { return false };
        {
            let buffer = self.0.buffer.lock();
            match buffer.gate {
                Gate::Open if buffer.since().is_none() => {}
                Gate::Open | Gate::Poisoned(_) => return false,
                Gate::Closed => return true,
            }
        }
        if !writer.close_file() {
            return false;
        }
        // Files are closed under the produce lock only, and under no other lock that a commit or a read needs.
        let segments: Vec<_> =
            self.0.view.read().segments.iter().map(|entry| entry.segment.clone()).collect();
        let held = segments.iter().filter(|segment| !segment.try_release_file()).count();
        held == 0
    }
}
