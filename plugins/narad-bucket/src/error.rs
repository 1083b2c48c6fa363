//! The error type of the shared log and of `BucketDisk`.

use std::path::PathBuf;

use crate::{
    Position,
    refusal::{describe, is_lasting},
};

/// The reason of [`Error::Damaged`] for a lost entry.
pub(crate) const MISSING_ENTRY: &str = "is missing";
/// The reason for a lost data object.
pub(crate) const MISSING_DATA: &str = "is missing from the bucket's folder `data`";
/// The reason for a lost checkpoint.
pub(crate) const MISSING_CHECKPOINT: &str = "is missing from the bucket's folder `state`";

/// Why an operation on the log failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Another process has taken the log over. Nothing was written, and nothing can be appended here any more.
    #[error("another process has taken the log over")]
    Replaced,
    /// The store did not answer in time, or refused. If this was an append, the entry is not in the log and will not be.
    #[error("{}", describe(.0))]
    Unavailable(#[from] object_store::Error),
    /// The store did not answer in time. The entry may be in the log, or may still get there.
    #[error("the entry at {at} was not confirmed: {}", describe(.source))]
    Unconfirmed {
        /// Its position, if it is there.
        at: Position,
        /// The last answer.
        source: object_store::Error,
    },
    /// The local directory cannot be used.
    #[error("{}: {source}", path.display())]
    Directory {
        /// The directory.
        path: PathBuf,
        /// What is wrong with it.
        source: std::io::Error,
    },
    /// An entry is missing or damaged.
    #[error("the entry at {at} {reason}")]
    Damaged {
        /// Its position.
        at: Position,
        /// What is wrong with it.
        reason: &'static str,
    },
}

impl Error {
    /// Returns true if the bucket lacks an object, and false if it has one that cannot be understood.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(self, Self::Damaged { reason, .. } if [MISSING_ENTRY, MISSING_DATA, MISSING_CHECKPOINT].contains(reason))
    }

    /// Returns false if the store did not answer, so that the same call may succeed later.
    pub fn is_lasting(&self) -> bool {
        match self {
            Self::Unavailable(source) | Self::Unconfirmed { source, .. } => is_lasting(source),
            Self::Replaced | Self::Directory { .. } | Self::Damaged { .. } => true,
        }
    }
}
