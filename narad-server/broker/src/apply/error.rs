//! Why a file was not applied.

use std::fmt::Display;

use narad_core::internal::count::counted;

use crate::BrokerError;

/// A mistake in a file of topics, or a failure of the broker while it applied the file.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct ApplyError {
    /// Names the line, and says whether anything was changed.
    pub message: String,
    /// The broker's refusal or failure; `None` if the file cannot be read as it is.
    pub cause: Option<Box<BrokerError>>,
}

impl ApplyError {
    pub(super) fn at(line: usize, reason: impl Display) -> Self {
        Self { message: format!("line {line}: {reason}"), cause: None }
    }

    /// Adds that the first `changes` were made.
    pub(super) fn after(mut self, changes: usize) -> Self {
        if changes > 0 {
            let made = counted(changes as u64, "change");
            self.message =
                format!("{}. This came after {made}; apply the file again for the rest", self.message);
        }
        self
    }
}
