//! Sorts the failed calls to etcd by what helps.

use tonic::{Code, Status};

/// Why a call has failed.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) kind: Kind,
    pub(super) reason: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The server has not answered in time. Try another.
    Silent,
    /// The server cannot be reached, or cannot work. Try another.
    Away,
    /// The token is no longer valid. Log in again.
    OldToken,
    /// The login is missing or wrong, or its role lacks a right.
    Denied,
    /// etcd is out of space. Each server would say the same.
    Full,
}

impl Failure {
    pub(super) fn silence() -> Self {
        Self { kind: Kind::Silent, reason: "no answer".to_owned() }
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        if let Some(source) = std::error::Error::source(&status) {
            return Self { kind: Kind::Away, reason: narad_tls::innermost(source).to_string() };
        }
        // etcd has one code for many errors, so its own client compares the texts too.
        let says = |text| status.message().contains(text);
        let kind = match status.code() {
            Code::Unauthenticated => Kind::OldToken,
            Code::PermissionDenied => Kind::Denied,
            _ if says("revision of auth store is old") || says("revision in header is old") => Kind::OldToken,
            _ if says("user name is empty") || says("authentication failed") => Kind::Denied,
            _ if says("database space exceeded") => Kind::Full,
            _ => Kind::Away,
        };
        Self { kind, reason: status.message().to_owned() }
    }
}
