//! Reads the dates of a certificate.

use std::time::{SystemTime, UNIX_EPOCH};

use humantime::{format_rfc3339_seconds, parse_rfc3339};
use yasna::{
    models::TaggedDerValue,
    tags::{TAG_SEQUENCE, TAG_UTCTIME},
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
        let whole = yasna::parse_der(certificate, |reader| reader.read_tagged_der()).ok()?;
        let signed = fields(fields(&whole)?.first()?)?;
        // The algorithm and the issuer come first: RFC 5280, section 4.1.
        let dates = fields(signed.iter().filter(|field| field.tag() == TAG_SEQUENCE).nth(2)?)?;
        Some(Self { from: time(dates.first()?)?, until: time(dates.get(1)?)? })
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

fn fields(sequence: &TaggedDerValue) -> Option<Vec<TaggedDerValue>> {
    let der = yasna::construct_der(|writer| writer.write_tagged_der(sequence));
    yasna::parse_der(&der, |reader| reader.collect_sequence_of(|field| field.read_tagged_der())).ok()
}

/// Reads `YYMMDDHHMMSSZ` or `YYYYMMDDHHMMSSZ`. A time before 1970 counts as its start.
fn time(value: &TaggedDerValue) -> Option<SystemTime> {
    let text = str::from_utf8(value.value()).ok()?;
    let century = match value.tag() {
        TAG_UTCTIME if text < "50" => "20",
        TAG_UTCTIME => "19",
        _ => "",
    };
    let text = format!("{century}{text}");
    let (year, two) = (text.get(..4)?, |at: usize| text.get(at..at + 2));
    if year < "1970" {
        return Some(UNIX_EPOCH);
    }
    parse_rfc3339(&format!("{year}-{}-{}T{}:{}:{}Z", two(4)?, two(6)?, two(8)?, two(10)?, two(12)?)).ok()
}
