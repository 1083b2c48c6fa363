//! Reads the dates of a certificate.

use std::time::SystemTime;

use humantime::format_rfc3339_seconds;
use x509_cert::{
    certificate::{CertificateInner, Raw},
    der::Decode,
};

/// The time in which a certificate is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    from: SystemTime,
    until: SystemTime,
}

impl Validity {
    /// Reads the dates of a certificate in DER form. Returns `None` if they are malformed.
    pub fn of(certificate: &[u8]) -> Option<Self> {
        // `Raw` also takes the overlong serial numbers that rustls takes.
        let certificate = CertificateInner::<Raw>::from_der(certificate).ok()?;
        let dates = certificate.tbs_certificate().validity();
        Some(Self { from: dates.not_before.to_system_time(), until: dates.not_after.to_system_time() })
    }

    /// Returns when the certificate expires.
    pub fn until(&self) -> SystemTime {
        self.until
    }

    /// Checks that the certificate is valid at `now`.
    ///
    /// # Errors
    /// Names the date that is not met.
    pub fn check(&self, now: SystemTime) -> Result<(), String> {
        if now > self.until {
            return Err(format!("it expired at {}", format_rfc3339_seconds(self.until)));
        }
        if now < self.from {
            return Err(format!("it is not valid before {}", format_rfc3339_seconds(self.from)));
        }
        Ok(())
    }
}
