//! The certificates of a node. They are read for each new connection, so a renewed one needs no restart.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::UNIX_EPOCH,
};

use narad_broker::{Broker, metric_names, series::Labels};
use narad_tls::{
    Trust, Validity, certificates, client_verifier, client_with_key, client_with_system_trust, private_key,
    read_pem,
};
use parking_lot::Mutex;
use rustls::ServerConfig;
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The PEM files of a node.
#[derive(Debug, Clone)]
pub struct TlsFiles {
    /// Its certificate, for the host of its advertised address, as a server and as a client.
    pub cert: PathBuf,
    /// The key of that certificate.
    pub key: PathBuf,
    /// The authorities that have signed the certificates of all nodes.
    pub ca: PathBuf,
}

/// Reads a PEM file. An error names it.
fn read<T>(path: &Path, parse: impl FnOnce(&[u8]) -> Result<T, String>) -> Result<T, String> {
    let parsed = read_pem(path).map_err(|error| error.to_string()).and_then(|pem| parse(&pem));
    parsed.map_err(|reason| format!("{}: {reason}", path.display()))
}

impl TlsFiles {
    /// Returns an acceptor that lets only clients with a certificate in. Blocking.
    pub(crate) fn acceptor(&self) -> Result<TlsAcceptor, String> {
        let provider = narad_tls::provider();
        let clients = read(&self.ca, client_verifier)?;
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_client_cert_verifier(clients)
            .with_single_cert(read(&self.cert, certificates)?, read(&self.key, private_key)?)
            .map_err(|error| format!("{}: {error}", self.cert.display()))?;
        Ok(Arc::new(config).into())
    }

    /// Blocking.
    pub(crate) fn connector(&self) -> Result<TlsConnector, String> {
        Ok(Arc::new(client_with_key(Trust::File(&self.ca), Some((&self.cert, &self.key)))?).into())
    }

    /// Returns when the certificate expires, in Unix seconds. Blocking.
    fn expiry(&self) -> Option<u64> {
        let validity = Validity::of(read(&self.cert, certificates).ok()?.first()?)?;
        Some(validity.until().duration_since(UNIX_EPOCH).ok()?.as_secs())
    }

    /// Runs `make` on a thread that may block.
    pub(crate) async fn make<T: Send + 'static>(
        &self,
        make: fn(&Self) -> Result<T, String>,
    ) -> Result<T, String> {
        let files = self.clone();
        tokio::task::spawn_blocking(move || make(&files)).await.map_err(|error| error.to_string())?
    }
}

/// Returns a connector for etcd, whose certificate may also come from an authority of the system. Blocking.
pub(crate) fn etcd_connector(files: Option<&TlsFiles>) -> Result<TlsConnector, String> {
    let mut config = match files {
        Some(TlsFiles { cert, key, ca }) => client_with_system_trust(ca, (cert, key))?,
        None => client_with_key(Trust::System, None)?,
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config).into())
}

/// Adds the expiry of the certificate to the metrics of `broker`. Call it inside a Tokio runtime.
pub fn publish_expiry(files: TlsFiles, broker: &Broker) {
    let expiry = Arc::new(Mutex::new(files.expiry()));
    let runtime = tokio::runtime::Handle::current();
    broker.add_series(move |out| {
        out.add_known(metric_names::CLUSTER_TLS_EXPIRY, &Labels::none(), *expiry.lock());
        // A scrape must not wait for the disk, so a renewed certificate shows in the next one.
        let (files, expiry) = (files.clone(), Arc::clone(&expiry));
        runtime.spawn_blocking(move || {
            let found = files.expiry();
            *expiry.lock() = found;
        });
    });
}
