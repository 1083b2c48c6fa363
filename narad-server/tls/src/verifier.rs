//! Checks the certificate of a peer as rustls does, with one exception that curl makes too.
//!
//! `openssl req -x509` marks a certificate as an authority, and rustls refuses such a one from a peer. Here it passes if
//! that very certificate is trusted. Its dates, its names and the peer's proof of the key are still checked.

use std::{error, sync::Arc};

use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use crate::{authorities, certificates, provider};

const MARKED_AS_AUTHORITY: &str = "its certificate is marked as an authority (CA:TRUE); trust that very certificate, \
    or make one with `-addext basicConstraints=critical,CA:FALSE`";

/// Returns the check of a server's certificate against the trusted ones in `pem`.
///
/// # Errors
/// Says what is wrong with `pem`.
pub fn server_verifier(pem: &[u8]) -> Result<Arc<dyn ServerCertVerifier>, String> {
    of_servers(authorities(pem)?, certificates(pem)?)
}

pub(crate) fn of_servers(
    roots: rustls::RootCertStore,
    trusted: Vec<CertificateDer<'static>>,
) -> Result<Arc<dyn ServerCertVerifier>, String> {
    let usual = WebPkiServerVerifier::builder_with_provider(roots.into(), provider());
    Ok(Arc::new(Verifier { usual: usual.build().map_err(|error| error.to_string())?, trusted }))
}

/// Returns the check of a client's certificate against the trusted ones in `pem`. Each client needs one.
///
/// # Errors
/// Says what is wrong with `pem`.
pub fn client_verifier(pem: &[u8]) -> Result<Arc<dyn ClientCertVerifier>, String> {
    let usual = WebPkiClientVerifier::builder_with_provider(authorities(pem)?.into(), provider());
    Ok(Arc::new(Verifier {
        usual: usual.build().map_err(|error| error.to_string())?,
        trusted: certificates(pem)?,
    }))
}

#[derive(Debug)]
struct Verifier<V: ?Sized> {
    usual: Arc<V>,
    trusted: Vec<CertificateDer<'static>>,
}

impl<V: ?Sized> Verifier<V> {
    /// Returns `Ok` if `refusal` only says that a trusted certificate is an authority. webpki checks the dates first.
    fn excuse(&self, refusal: Error, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        let Error::InvalidCertificate(CertificateError::Other(OtherError(cause))) = &refusal else {
            return Err(refusal);
        };
        if !matches!(cause.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) {
            return Err(refusal);
        }
        if self.trusted.iter().any(|trusted| trusted.as_ref() == certificate.as_ref()) {
            return Ok(());
        }
        let advice: Box<dyn error::Error + Send + Sync> = MARKED_AS_AUTHORITY.into();
        Err(CertificateError::Other(OtherError(advice.into())).into())
    }
}

impl ServerCertVerifier for Verifier<WebPkiServerVerifier> {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.usual.verify_server_cert(certificate, intermediates, name, ocsp, now).or_else(|refusal| {
            self.excuse(refusal, certificate)?;
            verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
            Ok(ServerCertVerified::assertion())
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

impl ClientCertVerifier for Verifier<dyn ClientCertVerifier> {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.usual.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.usual
            .verify_client_cert(certificate, intermediates, now)
            .or_else(|refusal| self.excuse(refusal, certificate).map(|()| ClientCertVerified::assertion()))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}
