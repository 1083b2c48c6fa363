//! Loads the client's TLS files for `https://` addresses.

use std::path::PathBuf;

use narad_tls::Trust;
use rustls::ClientConfig;

/// The client's TLS files. Both are optional.
#[derive(Debug, Clone, Default)]
pub struct TlsFiles {
    /// The CA certificates to trust instead of the system's.
    pub ca: Option<PathBuf>,
    /// The certificate to show to the broker, and its key.
    pub client: Option<PathBuf>,
}

impl TlsFiles {
    /// Reads the files if they are `needed`.
    ///
    /// # Errors
    /// Names the file, and what is wrong with it.
    pub(super) fn config(&self, needed: bool) -> Result<ClientConfig, String> {
        let trust = match &self.ca {
            _ if !needed => Trust::NoAuthority,
            Some(path) => Trust::File(path),
            None => Trust::System,
        };
        narad_tls::client(trust, self.client.as_deref().filter(|_| needed))
    }
}
