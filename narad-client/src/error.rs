//! The error of this crate. Its kind tells the caller what to do.

use std::{fmt, sync::Arc};

use crate::internal::ClientError;

/// Why a call failed. Match on its [`kind`](Self::kind); its text can change.
#[derive(Debug, Clone)]
pub struct Error {
    kind: ErrorKind,
    message: Arc<str>,
}

/// What a caller can do about an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// An argument, a setting or a message is wrong. Correct it; a repeat fails again.
    Invalid,
    /// The broker does not accept the login, the user lacks a right, or a certificate is not trusted.
    Denied,
    /// The topic does not exist.
    NotFound,
    /// The call contradicts the broker's state. For example, a topic with this name exists.
    Conflict,
    /// The broker stayed away or busy, and has changed nothing. Try again later.
    Unavailable,
    /// The broker may or may not have carried the call out. If you send such a message again, it can be stored twice.
    OutcomeUnknown,
    /// A replay has passed over messages that were deleted or cannot be read. The replay can go on.
    Skipped,
}

impl Error {
    /// Returns what a caller can do about this error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    pub(crate) fn new(kind: ErrorKind, message: impl Into<Arc<str>>) -> Self {
        Self { kind, message: message.into() }
    }

    /// Converts the error of a request that changes something.
    pub(crate) fn of_write(error: ClientError) -> Self {
        let kind = if error.outcome_is_unknown() { ErrorKind::OutcomeUnknown } else { kind_of(&error) };
        Self::new(kind, error.without_advice())
    }

    /// Converts the error of a request that changes nothing.
    pub(crate) fn of_read(error: ClientError) -> Self {
        Self::new(kind_of(&error), error.without_advice())
    }
}

fn kind_of(error: &ClientError) -> ErrorKind {
    match error {
        ClientError::Refused { status, .. } => match status.as_u16() {
            401 | 403 => ErrorKind::Denied,
            404 => ErrorKind::NotFound,
            409 => ErrorKind::Conflict,
            _ if error.may_pass() => ErrorKind::Unavailable,
            _ => ErrorKind::Invalid,
        },
        ClientError::Untrusted { .. } | ClientError::TlsHandshake { .. } => ErrorKind::Denied,
        _ if error.may_pass() => ErrorKind::Unavailable,
        _ => ErrorKind::Invalid,
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
