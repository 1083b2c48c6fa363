//! `Client`: where the broker is, how to log in, and how long to wait for it.

use std::{path::PathBuf, time::Duration};

use crate::{
    Error, ErrorKind,
    internal::{self, Credentials, TlsFiles, retry::Retry},
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(120);

/// The connections to one broker or cluster. Clones share them.
///
/// A client needs a Tokio runtime. It connects directly, and ignores proxy variables of the environment.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) api: internal::Client,
    pub(crate) timeout: Duration,
}

/// The settings of a [`Client`].
#[derive(Clone)]
#[must_use]
pub struct ClientBuilder {
    url: String,
    credentials: Option<Credentials>,
    tls: TlsFiles,
    timeout: Duration,
}

impl Client {
    /// Creates a client for the broker at `url`, such as `https://broker:7942`. Does not connect yet.
    ///
    /// # Errors
    /// `Invalid` if `url` is neither `HOST:PORT` nor a URL with `http://` or `https://`.
    pub fn new(url: &str) -> Result<Self, Error> {
        Self::builder(url).build()
    }

    /// Like [`new`](Self::new), with a login and further settings.
    pub fn builder(url: &str) -> ClientBuilder {
        ClientBuilder {
            url: url.to_owned(),
            credentials: None,
            tls: TlsFiles::default(),
            timeout: DEFAULT_TIMEOUT,
        }
    }

    pub(crate) fn retry(&self) -> Retry {
        Retry::of_service(self.timeout)
    }
}

impl ClientBuilder {
    /// Logs in with an API token. White space around it is ignored.
    pub fn token(self, token: &str) -> Self {
        Self { credentials: Some(Credentials::Token(token.trim().as_bytes().into())), ..self }
    }

    /// Logs in with a user and its password.
    pub fn password(self, user: &str, password: &str) -> Self {
        Self { credentials: Some(Credentials::Password(user.to_owned(), password.as_bytes().into())), ..self }
    }

    /// Trusts the certificates in this PEM file instead of those of the system.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.tls.ca = Some(path.into());
        self
    }

    /// Shows a certificate to the broker. The PEM file also has its key.
    pub fn client_cert(mut self, path: impl Into<PathBuf>) -> Self {
        self.tls.client = Some(path.into());
        self
    }

    /// Sets how long a call is repeated while the broker is away or busy: 2 minutes by default.
    ///
    /// A producer repeats for at most 8 minutes, because the broker keeps an idempotency key for 10. A worker waits for
    /// the broker without a limit.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Creates the client. Reads the PEM files, and does not connect yet.
    ///
    /// # Errors
    /// `Invalid` names the URL or the file that is wrong. A PEM file needs a URL with `https://`.
    pub fn build(self) -> Result<Client, Error> {
        let mut api = internal::Client::new(&self.url, &self.tls).map_err(Error::of_read)?;
        // The caller expects TLS, and the login would go out in clear text.
        if (self.tls.ca.is_some() || self.tls.client.is_some()) && !api.name().starts_with("https://") {
            let reason = format!("ca_file and client_cert need a URL with https://, not {}", api.name());
            return Err(Error::new(ErrorKind::Invalid, reason));
        }
        if let Some(credentials) = self.credentials {
            api = api.with_credentials(credentials);
        }
        Ok(Client { api, timeout: self.timeout })
    }
}

impl std::fmt::Debug for ClientBuilder {
    // The URL can hold a password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientBuilder").finish_non_exhaustive()
    }
}
