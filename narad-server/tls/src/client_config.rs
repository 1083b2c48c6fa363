//! Builds the TLS configuration of a client.

use std::{env, fmt::Display, path::Path, sync::Arc};

use rustls::{ClientConfig, RootCertStore, client::danger::ServerCertVerifier, pki_types::CertificateDer};

use crate::{
    certificates, private_key, read_pem,
    verifier::{of_servers, server_verifier},
};

/// The certificate authorities that a client trusts.
#[derive(Debug, Clone, Copy)]
pub enum Trust<'a> {
    /// No authority is trusted. For connections without TLS.
    NoAuthority,
    /// The system's authorities.
    System,
    /// The authorities in this file.
    File(&'a Path),
}

/// Returns the settings of a client. `identity` is a file with the client's certificate and its key.
///
/// # Errors
/// Names the file, and what is wrong with it.
pub fn client(trust: Trust<'_>, identity: Option<&Path>) -> Result<ClientConfig, String> {
    client_with_key(trust, identity.map(|path| (path, path)))
}

/// Like [`client`], but `identity` is two files: the client's certificate, and its key.
///
/// # Errors
/// Names the file, and what is wrong with it.
pub fn client_with_key(trust: Trust<'_>, identity: Option<(&Path, &Path)>) -> Result<ClientConfig, String> {
    let verifier = match trust {
        Trust::NoAuthority => None,
        // This fails on a system without authorities, which trusts no server.
        Trust::System => system_verifier(Vec::new()).ok(),
        Trust::File(path) => Some(server_verifier(&read(path)?).map_err(|error| of(path, error))?),
    };
    build(verifier, identity)
}

/// Like [`client_with_key`], but trusts the authorities in `ca` and those of the system, if it has any.
///
/// # Errors
/// Names the file, and what is wrong with it.
pub fn client_with_system_trust(ca: &Path, identity: (&Path, &Path)) -> Result<ClientConfig, String> {
    let verifier = certificates(&read(ca)?).and_then(system_verifier).map_err(|error| of(ca, error))?;
    build(Some(verifier), Some(identity))
}

/// Returns a check that trusts the system's authorities beside `trusted`.
fn system_verifier(mut trusted: Vec<CertificateDer<'static>>) -> Result<Arc<dyn ServerCertVerifier>, String> {
    trusted.extend(rustls_native_certs::load_native_certs().certs);
    // The library reads this file too, but only as plain UTF-8.
    let named = env::var_os("SSL_CERT_FILE").and_then(|path| read_pem(Path::new(&path)).ok());
    trusted.extend(named.and_then(|pem| certificates(&pem).ok()).unwrap_or_default());
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    of_servers(roots, trusted)
}

fn build(
    verifier: Option<Arc<dyn ServerCertVerifier>>,
    identity: Option<(&Path, &Path)>,
) -> Result<ClientConfig, String> {
    let builder = ClientConfig::builder_with_provider(crate::provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    let builder = match verifier {
        Some(verifier) => builder.dangerous().with_custom_certificate_verifier(verifier),
        None => builder.with_root_certificates(RootCertStore::empty()),
    };
    let Some((path, key_path)) = identity else { return Ok(builder.with_no_client_auth()) };
    let pem = read(path)?;
    let chain = certificates(&pem).map_err(|error| of(path, error))?;
    // The file may be a pipe, which can be read only once.
    let pem = if key_path == path { pem } else { read(key_path)? };
    let key = private_key(&pem).map_err(|error| of(key_path, error))?;
    builder.with_client_auth_cert(chain, key).map_err(|error| of(path, error))
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    read_pem(path).map_err(|error| of(path, error))
}

fn of(path: &Path, error: impl Display) -> String {
    format!("{}: {error}", path.display())
}
