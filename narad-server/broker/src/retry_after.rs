//! When a client may try again after an error.

use std::{io, time::Duration};

use narad_meta::MetaError;

use crate::BrokerError;

impl BrokerError {
    /// Returns how long to wait before trying again; `None` if that does not help.
    pub fn retry_after(&self) -> Option<Duration> {
        let seconds = match self {
            Self::Message { source, .. } => return source.retry_after(),
            Self::Quota(exceeded) => return exceeded.retry_after(),
            Self::Remote { retry_after, .. } => return *retry_after,
            Self::Throttled { retry_after, .. } => *retry_after,
            Self::TooManyInFlight { .. } => 1,
            Self::Overloaded
            | Self::NoMemory
            | Self::ShuttingDown
            | Self::TooManyLogins
            | Self::AuthenticatorFailed
            | Self::ReplicaAway
            | Self::Away(_)
            | Self::Moved(_)
            | Self::NotOwner { .. }
            | Self::Waiting(_) => 1,
            Self::Meta(MetaError::Unavailable { .. } | MetaError::CannotOpen { .. }) => 1,
            // The file may still have the messages, even if the cause passes.
            Self::Journal(narad_core::Error::Poisoned { .. }) => return None,
            // File descriptors become free as connections end and idle logs close.
            Self::Journal(error) | Self::Storage(error) if error.is_out_of_descriptors() => 1,
            // The file is only in the bucket, which does not answer.
            Self::Storage(narad_core::Error::Io { source, .. })
                if source.kind() == io::ErrorKind::HostUnreachable =>
            {
                1
            }
            Self::Missing(_) | Self::Storage(narad_core::Error::Missing { .. }) | Self::DiskFull => 5,
            Self::Unserved { .. } => 60,
            _ => return None,
        };
        Some(Duration::from_secs(seconds))
    }
}
