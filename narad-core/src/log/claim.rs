//! Frees the lock of a log that was dropped without a close.
//!
//! A worker may still refer to the log for a moment after it has answered the last caller. The next open must not
//! fail because of that.

use std::sync::Arc;

use super::{Inner, buffer::Gate};

/// Shared by the handles of a log that has locked its directory, and by its commits that have not answered yet.
#[derive(Debug)]
pub(super) struct Claim(pub(super) Arc<Inner>);

impl Drop for Claim {
    fn drop(&mut self) {
        // If a write is in progress, the lock lasts until its worker drops the log.
        if let Some(_writer) = self.0.writer.try_lock() {
            self.0.buffer.lock().set_gate(Gate::Closed);
            self.0.dir_lock.lock().take();
        }
    }
}
