//! Errors from starting and stopping a server.

use std::{io, path::PathBuf};

use narad_broker::{BrokerError, front_end::ListenError};

use super::BucketError;
use crate::config::ConfigErrors;

/// Why the server did not start, or did not shut down cleanly.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The settings cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigErrors),
    /// A configured plugin is unknown or cannot be built, or two plugins claim the same name. Nothing was opened.
    #[error(transparent)]
    Plugins(#[from] narad_core::plugin::RegistryError),
    /// The data directory is in use or cannot be used.
    #[error("cannot open the data directory: {}", why_not_open(.0))]
    Open(#[source] BrokerError),
    /// The data directory is a copy of a bucket, and no bucket is given. The copy may lack files.
    #[error("{} can lack files. If a restore or a download was interrupted, delete it and repeat that. If it is the copy of a bucket, start with --bucket", .0.display())]
    IsCopy(PathBuf),
    /// The bucket cannot be used.
    #[error("cannot use the bucket: {0}")]
    Bucket(#[from] BucketError),
    /// The broker cannot be a node of its cluster.
    #[error("cannot be a node of the cluster: {0}")]
    Cluster(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// Two front ends have the same name.
    #[error("there are two front ends with the name {0}")]
    SameName(String),
    /// A front end demands less of its clients than the API does.
    #[error(
        "{setting} is set, and the front end {front_end} would let clients in without it: turn that front end off, give it the \
         same protection, or set security.allow_cleartext"
    )]
    Unprotected {
        /// The name of the front end.
        front_end: String,
        /// The setting of the API that it does not follow.
        setting: &'static str,
    },
    /// The settings of a front end cannot be used.
    #[error(transparent)]
    Section(narad_broker::front_end::SectionError),
    /// The TLS files cannot be used.
    #[error(transparent)]
    Tls(#[from] narad_http::TlsError),
    /// A front end cannot listen on its address.
    #[error("{front_end}: {source}{}", hint(front_end, source))]
    Listen {
        /// The name of the front end.
        front_end: String,
        /// What is wrong with the address.
        source: ListenError,
    },
    /// The first user could not be created.
    #[error("cannot make the first user: {0}")]
    FirstUser(#[source] BrokerError),
    /// The file of `--apply` cannot be read or applied.
    #[error("{}: {reason}", file.display())]
    Apply {
        /// The file.
        file: PathBuf,
        /// What is wrong, and in which line.
        reason: String,
    },
    /// The signal handlers could not be installed.
    #[error("cannot listen to signals: {0}")]
    Signals(#[source] io::Error),
    /// Another broker has taken the bucket over, and this program could not be started again.
    #[error("another broker has taken the bucket over, and this one cannot start again: {0}")]
    StartOver(#[source] io::Error),
    /// Something could not be closed. All acknowledged messages are still on disk.
    #[error("could not close everything: {0}")]
    Close(#[source] BrokerError),
}

/// Reports a directory in use without calling it a storage failure.
fn why_not_open(error: &BrokerError) -> String {
    match error {
        BrokerError::Storage(locked @ narad_core::Error::Locked { .. }) => locked.to_string(),
        other => other.to_string(),
    }
}

/// Says what to do if the address of the API is taken.
fn hint(front_end: &str, error: &ListenError) -> &'static str {
    match error {
        ListenError::Taken { source, .. }
            if front_end == "http" && source.kind() == io::ErrorKind::AddrInUse =>
        {
            "; another narad may be running there: stop it, or give another address with --addr HOST:PORT"
        }
        _ => "",
    }
}
