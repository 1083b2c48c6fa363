//! Reads certificates and keys from PEM text.

use rustls::{
    RootCertStore,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
};

/// Returns the certificates in `pem`, at least one.
///
/// # Errors
/// Says what is wrong.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match certificates {
        Ok(certificates) if certificates.is_empty() => Err("has no certificate in PEM form".to_owned()),
        certificates => certificates.map_err(|error| error.to_string()),
    }
}

/// Returns the private key in `pem`.
///
/// # Errors
/// Says what is wrong.
pub fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    PrivateKeyDer::from_pem_slice(pem).map_err(|error| match error {
        pem::Error::NoItemsFound => "has no private key in PEM form".to_owned(),
        error => error.to_string(),
    })
}

/// Returns the certificates in `pem` as trusted roots.
///
/// # Errors
/// Says what is wrong.
pub fn authorities(pem: &[u8]) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(pem)? {
        roots.add(certificate).map_err(|error| error.to_string())?;
    }
    Ok(roots)
}
