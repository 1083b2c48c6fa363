//! The errors of commands, and their exit status.
//!
//! Every message names what it is about. Nothing here prints.

use std::{
    io,
    path::{Path, PathBuf},
};

use crate::client::ClientError;

/// The result of a command that ran to its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Everything worked: exit status 0.
    Complete,
    /// A part failed and was reported when it happened: exit status 1.
    Incomplete,
}

impl Outcome {
    /// Returns `Complete` if `all_worked` is true.
    pub fn of(all_worked: bool) -> Self {
        if all_worked { Self::Complete } else { Self::Incomplete }
    }
}

/// The reason why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// The server could not be reached, or refused the request.
    #[error(transparent)]
    Client(#[from] ClientError),

    /// Standard output could not be written.
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),

    /// A file or standard input could not be read.
    #[error("cannot read {name}: {source}")]
    Input {
        /// The file's path or `standard input`.
        name: String,
        /// The operating system's error.
        source: io::Error,
    },

    /// A file could not be written.
    #[error("cannot write {}: {source}", path.display())]
    CannotWrite {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },

    /// The contexts file cannot be used.
    #[error("{}: {reason}", path.display())]
    Contexts {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },

    /// The arguments are valid one by one, but not together.
    #[error("{0}")]
    Usage(String),

    /// The process could not get basic resources, such as threads.
    #[error("cannot start: {0}")]
    Start(io::Error),

    /// The broker did not start, or did not stop cleanly.
    #[error(transparent)]
    Other(Box<dyn std::error::Error + Send + Sync>),

    /// A bucket could not be examined.
    #[error("cannot check {url}: {reason}")]
    Bucket {
        /// The bucket.
        url: String,
        /// The reason.
        reason: String,
    },

    /// A directory could not be examined.
    #[error("cannot look into {}: {reason}", dir.display())]
    CannotInspect {
        /// The directory.
        dir: PathBuf,
        /// The reason.
        reason: String,
    },
}

impl CliError {
    /// Returns a function that blames a failed write on `path`.
    pub fn cannot_write(path: &Path) -> impl Fn(io::Error) -> Self + Copy {
        move |source| Self::CannotWrite { path: path.to_owned(), source }
    }

    /// Says why a directory, which can be in a bucket, could not be examined.
    pub fn cannot_inspect(dir: impl Into<PathBuf>, reason: impl ToString) -> Self {
        Self::CannotInspect { dir: dir.into(), reason: reason.to_string() }
    }

    /// Returns the exit status: 2 for invalid arguments or a directory or bucket that could not be examined, otherwise
    /// 1.
    pub fn exit_status(&self) -> u8 {
        match self {
            Self::Usage(_) | Self::Bucket { .. } | Self::CannotInspect { .. } => 2,
            _ => 1,
        }
    }

    /// Returns true if the reader of standard output is gone, for example with `| head`. This is not reported as an
    /// error.
    pub fn is_broken_pipe(&self) -> bool {
        matches!(self, Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe)
    }
}
