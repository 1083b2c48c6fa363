//! Errors of requests to a broker, grouped by what the caller can do next.

use std::time::Duration;

use hyper::StatusCode;

/// Why a request failed, or may have failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The address is not valid for a server.
    #[error("server address {given:?}: {reason}; give HOST:PORT or a URL with http:// or https://")]
    Address {
        /// The address as given.
        given: String,
        /// What is wrong with it.
        reason: String,
    },

    /// A TLS file cannot be used.
    #[error("{0}")]
    Tls(String),

    /// The request has a part that no server accepts.
    #[error("the request cannot be sent: {0}")]
    Request(String),

    /// The server's certificate is not trusted, so nothing was sent.
    #[error(
        "{server} is not trusted: {reason}; if a private authority signed its certificate, give the authority's certificate with --ca-file"
    )]
    Untrusted {
        /// The server.
        server: String,
        /// What is wrong with the certificate.
        reason: String,
    },

    /// The server refused the TLS connection, so nothing was sent.
    #[error(
        "{server} refused the TLS connection: {reason}; if it needs a client certificate, give one with --client-cert"
    )]
    TlsHandshake {
        /// The server.
        server: String,
        /// The server's TLS alert.
        reason: String,
    },

    /// No topic or user can have this name, and no request can contain it.
    #[error("{0:?} cannot be the name of a topic or a user")]
    TopicName(String),

    /// The password is not valid text.
    #[error("the password is not UTF-8")]
    PasswordBytes,

    /// The connection failed, so nothing was sent.
    #[error(
        "cannot reach {server}: {reason}; start a broker with `narad serve --dev`, or name a running one with \
         --server or NARAD_ADDR"
    )]
    Unreachable {
        /// The server.
        server: String,
        /// The operating system's error.
        reason: String,
    },

    /// The connection ended before the answer. The request may or may not have been carried out.
    #[error("no answer from {server}: {reason}; the request may or may not have been carried out")]
    Lost {
        /// The server.
        server: String,
        /// How the connection ended.
        reason: String,
    },

    /// The server answered the request with an error status.
    #[error("{message} ({status}){}", hint(*status))]
    Refused {
        /// The status of the answer.
        status: StatusCode,
        /// The server's message.
        message: String,
        /// How long to wait before a retry.
        retry_after: Option<Duration>,
    },

    /// A proxy answered in place of the broker. The request may or may not have been carried out.
    #[error("{message} ({status})")]
    Proxy {
        /// 502, 503 or 504.
        status: StatusCode,
        /// The proxy's message.
        message: String,
        /// How long to wait before a retry.
        retry_after: Option<Duration>,
    },

    /// The last attempt failed like this, and an earlier one may have been carried out.
    #[error("{0}; an earlier attempt may have been carried out")]
    InDoubt(Box<ClientError>),

    /// The response does not match this API.
    #[error("cannot understand the answer of {server} to {request}: {reason}; is it a narad broker?")]
    InvalidResponse {
        /// The server.
        server: String,
        /// The method and path.
        request: String,
        /// What is wrong with it.
        reason: String,
    },
}

/// Returns advice to append to the error message, or an empty string.
fn hint(status: StatusCode) -> &'static str {
    match status {
        StatusCode::UNAUTHORIZED => {
            "; name a user with --user and give its password in NARAD_PASS, or keep both with `narad ctx add`; \
             a token goes into NARAD_TOKEN"
        }
        _ => "",
    }
}

impl ClientError {
    /// Returns true if the connection failed and nothing was sent.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::Unreachable { .. })
    }

    /// Returns true if the connection ended before the answer.
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::Lost { .. })
    }

    /// Returns true if a proxy answered in place of the broker.
    pub fn is_of_proxy(&self) -> bool {
        matches!(self, Self::Proxy { .. })
    }

    /// Returns true if the broker did nothing but may accept a retry: 429 and 503.
    pub fn is_busy(&self) -> bool {
        matches!(
            self,
            Self::Refused { status: StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE, .. }
        )
    }

    /// Returns true if the cause can go away by itself: the broker is away, busy or has failed.
    pub(crate) fn may_pass(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Lost { .. } | Self::Proxy { .. } => true,
            Self::Refused { status, .. } => matches!(status.as_u16(), 408 | 429 | 500..),
            Self::InDoubt(last) => last.may_pass(),
            _ => false,
        }
    }

    /// Returns the text of the error without the advice that names options of the command.
    pub(crate) fn without_advice(&self) -> String {
        match self {
            Self::Untrusted { server, reason } => format!("{server} is not trusted: {reason}"),
            Self::TlsHandshake { server, reason } => format!("{server} refused the TLS connection: {reason}"),
            Self::Unreachable { server, reason } => format!("cannot reach {server}: {reason}"),
            Self::Refused { status, message, .. } => format!("{message} ({status})"),
            Self::InDoubt(last) => {
                format!("{}; an earlier attempt may have been carried out", last.without_advice())
            }
            other => other.to_string(),
        }
    }

    /// Returns the status of a refusal.
    pub fn status(&self) -> Option<StatusCode> {
        if let Self::Refused { status, .. } | Self::Proxy { status, .. } = self {
            Some(*status)
        } else {
            None
        }
    }

    /// Returns the index and the reason in the refusal of a batch, such as `message 3: too large`.
    pub fn named_message(&self) -> Option<(usize, &str)> {
        let Self::Refused { message, .. } = self else { return None };
        let (index, reason) = message.strip_prefix("message ")?.split_once(':')?;
        Some((index.parse().ok()?, reason.trim_start()))
    }

    /// Returns how long the server asks to wait before a retry, if it says so.
    pub fn retry_after(&self) -> Option<Duration> {
        if let Self::Refused { retry_after, .. } | Self::Proxy { retry_after, .. } = self {
            *retry_after
        } else {
            None
        }
    }

    /// Returns true if the request may have been carried out despite the error.
    pub fn outcome_is_unknown(&self) -> bool {
        match self {
            Self::Lost { .. } | Self::Proxy { .. } | Self::InDoubt(_) | Self::InvalidResponse { .. } => true,
            Self::Refused { status, .. } => status.is_server_error() && !self.is_busy(),
            Self::Address { .. }
            | Self::Tls(_)
            | Self::Request(_)
            | Self::Untrusted { .. }
            | Self::TlsHandshake { .. }
            | Self::TopicName(_)
            | Self::PasswordBytes
            | Self::Unreachable { .. } => false,
        }
    }
}
