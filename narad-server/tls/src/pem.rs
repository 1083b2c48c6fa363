//! Reads certificates and keys from PEM text.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use rustls::{
    RootCertStore,
    crypto::ring::sign::any_supported_type,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
};
use zeroize::Zeroizing;

/// The largest PEM file. The authorities of an operating system take a twentieth of it.
const MAX_FILE_BYTES: usize = 4 << 20;
/// Room for any key with its certificates.
const USUAL_FILE_BYTES: usize = 64 << 10;

/// Reads a PEM file, also one with a byte order mark, which may name UTF-16.
///
/// # Errors
/// The file cannot be read, has a zero byte, or has more than 4 MiB.
pub fn read_pem(path: &Path) -> io::Result<Vec<u8>> {
    // A buffer that grows would leave copies of a key in memory.
    let mut saved = Zeroizing::new(Vec::with_capacity(USUAL_FILE_BYTES));
    File::open(path)?.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut saved)?;
    if saved.len() > MAX_FILE_BYTES {
        let reason = format!("it has more than {MAX_FILE_BYTES} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
    }
    let text = encoding_rs::UTF_8.decode(&saved).0;
    if text.contains('\0') {
        let reason = "it has a zero byte, so it is neither UTF-8 nor UTF-16 with a byte order mark: save it as PEM in UTF-8";
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    // The parser would pass over a certificate that is indented, or that was joined to another file.
    let lines = text.split(['\n', '\u{feff}']).map(str::trim).collect::<Vec<_>>();
    Ok(Zeroizing::new(lines.join("\n")).replace("----------BEGIN", "-----\n-----BEGIN").into_bytes())
}

/// Returns the cause if `pem` has a key with a passphrase.
fn encrypted(pem: &[u8]) -> Option<String> {
    let has = |mark: &[u8]| pem.windows(mark.len()).any(|part| part == mark);
    // PKCS #8 has a label of its own for an encrypted key. The older forms have a header.
    (has(b"BEGIN ENCRYPTED PRIVATE KEY") || has(b"Proc-Type: 4,ENCRYPTED")).then(|| {
        "the key is encrypted with a passphrase; `openssl pkey -in FILE -out NEW` writes it without one"
            .to_owned()
    })
}

/// Returns the certificates in `pem`, at least one.
///
/// # Errors
/// Says what is wrong.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match certificates {
        Ok(certificates) if certificates.is_empty() => Err("has no certificate in PEM form".to_owned()),
        certificates => certificates.map_err(|error| encrypted(pem).unwrap_or_else(|| error.to_string())),
    }
}

/// Returns the private key in `pem`.
///
/// # Errors
/// Says what is wrong.
pub fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let key = PrivateKeyDer::from_pem_slice(pem).map_err(|error| {
        encrypted(pem).unwrap_or_else(|| match error {
            pem::Error::NoItemsFound => "has no private key in PEM form".to_owned(),
            error => error.to_string(),
        })
    })?;
    match any_supported_type(&key) {
        Ok(_) => Ok(key),
        Err(_) => Err(
            "the key is damaged, or of a kind that is not supported, such as P-521; use ECDSA with P-256 or \
            P-384, Ed25519, or RSA with 2048 to 4096 bits"
                .to_owned(),
        ),
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_certificate_of_a_bundle_is_passed_over() {
        let one = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
        let count = |saved: String| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, saved).unwrap();
            read_pem(file.path()).map(|pem| certificates(&pem).unwrap().len())
        };
        for between in ["\n", "\r\n", "", "\n  ", "\u{feff}"] {
            assert_eq!(count(format!("{one}{between}{one}\n")).unwrap(), 2, "{between:?}");
        }
        assert!(count(format!("{one}\n-\0-\0")).unwrap_err().to_string().contains("UTF-16"));
    }
}
