//! Checks signatures of version 4, in the header `Authorization` or in the URL.

use std::time::{Duration, UNIX_EPOCH};

use axum::http::{
    header::{AUTHORIZATION, HOST},
    request::Parts,
};
use hmac::{Hmac, KeyInit, Mac};
use narad_broker::Secret;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode, utf8_percent_encode};
use sha2::{Digest, Sha256};

use crate::{
    endpoint::Endpoints,
    fault::{BAD_SIGNATURE, Fault, INCOMPLETE_SIGNATURE, NO_SIGNATURE, Result},
    wire::{Dialect, byte_pairs, pairs},
};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SIGNATURE: &str = "X-Amz-Signature";
/// How far the clocks of a client and the broker may differ, in seconds.
const SKEW: i64 = 15 * 60;
/// How long a signed URL can be valid, in seconds.
const LONGEST_EXPIRY: i64 = 7 * 24 * 3600;
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The signature that a request claims to have.
#[derive(Debug)]
pub(crate) struct Signature {
    pub(crate) key_id: String,
    pub(crate) region: String,
    /// The day, the region, the service and `aws4_request`, with slashes between them.
    scope: String,
    /// The names of the signed headers, with semicolons between them.
    headers: String,
    digits: String,
    /// When the request was signed, such as `20261226T153000Z`.
    time: String,
    /// How long a signed URL is valid, in seconds.
    expires: Option<i64>,
}

impl Signature {
    /// Reads the signature of a request.
    pub(crate) fn of(request: &Parts) -> Result<Self> {
        let text = |name: &str| request.headers.get(name).and_then(|value| value.to_str().ok());
        if let Some(authorization) = text(AUTHORIZATION.as_str()) {
            let (algorithm, fields) = authorization.trim().split_once(' ').unwrap_or_default();
            let date = text("date").map(|date| from_http_date(date).unwrap_or_else(|| date.to_owned()));
            return Self::from_fields(algorithm, None, |name| match name {
                "Date" => text("x-amz-date").or(date.as_deref()),
                _ => fields
                    .split([',', ' '])
                    .find_map(|field| field.trim().strip_prefix(name)?.strip_prefix('=')),
            });
        }
        let query = pairs(request.uri.query().unwrap_or_default().as_bytes()).collect::<Result<Vec<_>>>()?;
        let field = |name: &str| {
            query.iter().find(|(key, _)| key.strip_prefix("X-Amz-") == Some(name)).map(|(_, value)| &**value)
        };
        let algorithm =
            field("Algorithm").ok_or_else(|| NO_SIGNATURE.says("Request is missing Authentication Token"))?;
        let expires = field("Expires").map(|seconds| {
            let seconds = seconds.parse().ok().filter(|seconds| (0..=LONGEST_EXPIRY).contains(seconds));
            seconds.ok_or_else(|| INCOMPLETE_SIGNATURE.says("X-Amz-Expires must be 0 to 604800 seconds."))
        });
        Self::from_fields(algorithm, expires.transpose()?, field)
    }

    fn from_fields<'a>(
        algorithm: &str,
        expires: Option<i64>,
        field: impl Fn(&str) -> Option<&'a str>,
    ) -> Result<Self> {
        if algorithm != ALGORITHM {
            return Err(
                INCOMPLETE_SIGNATURE.says(format!("Sign the request with {ALGORITHM} and an access key."))
            );
        }
        let field = |name| {
            field(name).ok_or_else(|| {
                INCOMPLETE_SIGNATURE.says(format!("Authorization header requires '{name}' parameter."))
            })
        };
        let (key_id, scope) = field("Credential")?.split_once('/').unwrap_or_default();
        let region = scope.split('/').nth(1).filter(|region| is_region(region));
        let region = region.ok_or_else(|| {
            INCOMPLETE_SIGNATURE.says("Credential must have the form KEY/DATE/REGION/sqs/aws4_request.")
        })?;
        Ok(Self {
            key_id: key_id.to_owned(),
            region: region.to_owned(),
            scope: scope.to_owned(),
            headers: field("SignedHeaders")?.to_owned(),
            digits: field("Signature")?.to_owned(),
            time: field("Date")?.to_owned(),
            expires,
        })
    }

    /// Refuses a signature that is too old or too new.
    pub(crate) fn check_time(&self, now_ms: i64) -> Result<()> {
        let (time, now) = (&self.time, now_ms / 1000);
        let signed = seconds(time).ok_or_else(|| {
            INCOMPLETE_SIGNATURE.says(format!("Date must be in ISO-8601 'basic format'. Got '{time}'."))
        })?;
        let valid = self.expires.unwrap_or(SKEW);
        if signed + valid < now {
            let (earliest, now, minutes) = (stamp(now - valid), stamp(now), valid / 60);
            return Err(BAD_SIGNATURE.says(format!(
                "Signature expired: {time} is now earlier than {earliest} ({now} - {minutes} min.)"
            )));
        }
        if signed > now + SKEW {
            let (latest, now) = (stamp(now + SKEW), stamp(now));
            return Err(BAD_SIGNATURE.says(format!(
                "Signature not yet current: {time} is still later than {latest} ({now} + 15 min.)"
            )));
        }
        Ok(())
    }

    /// Checks that the request was signed as it is, with `secret`.
    pub(crate) fn verify(
        &self,
        request: &Parts,
        body: &[u8],
        secret: &Secret,
        endpoints: &Endpoints,
    ) -> Result<()> {
        let day = self.time.get(..8).unwrap_or_default();
        if self.scope != format!("{day}/{}/sqs/aws4_request", self.region) {
            return Err(BAD_SIGNATURE.says(
                "Credential should be scoped to the day of the request and to correct service: 'sqs'.",
            ));
        }
        // A name that repeats would make the canonical request far larger than the request.
        if !self
            .headers
            .split(';')
            .is_sorted_by(|one, next| one.to_ascii_lowercase() < next.to_ascii_lowercase())
        {
            return Err(BAD_SIGNATURE.says("The SignedHeaders must be sorted, and none may repeat."));
        }
        // Otherwise the signature of one action would do for another.
        let target = (Dialect::of(request, Some(body)) == Dialect::Json).then_some("x-amz-target");
        for name in ["host"].into_iter().chain(target).filter(|name| request.headers.contains_key(*name)) {
            if !self.headers.split(';').any(|signed| signed == name) {
                return Err(BAD_SIGNATURE
                    .says(format!("'{name}' must be a 'SignedHeader' in the AWS Authorization.")));
            }
        }
        let key = self.scope.split('/').try_fold([b"AWS4", secret.expose()].concat(), |key, part| {
            Ok::<_, Fault>(mac(&key, part)?.finalize().into_bytes().to_vec())
        })?;
        let digits = hex::decode(&self.digits).unwrap_or_default();
        let hashed = hex::encode(Sha256::digest(body));
        let signs = |head: &str, payload: &str| {
            let hash = hex::encode(Sha256::new().chain_update(head).chain_update(payload).finalize());
            mac(&key, &format!("{ALGORITHM}\n{}\n{}\n{hash}", self.time, self.scope))
                .is_ok_and(|mac| mac.verify_slice(&digits).is_ok())
        };
        let is_signed_as = |host: Option<&str>, path: &str| {
            let head = self.canonical_head(request, host, path);
            signs(&head, &hashed) || body.is_empty() && signs(&head, "UNSIGNED-PAYLOAD")
        };
        if is_signed_as(None, request.uri.path())
            || endpoints.signed_as(request).iter().any(|(host, path)| is_signed_as(Some(host), path))
        {
            return Ok(());
        }
        Err(BAD_SIGNATURE.says(
            "The request signature we calculated does not match the signature you provided. Check your AWS Secret Access \
             Key and signing method. Consult the service documentation for details.",
        ))
    }

    /// Returns the canonical request without its last line, the hash of the body. `host` replaces that of the request.
    fn canonical_head(&self, request: &Parts, host: Option<&str>, path: &str) -> String {
        let path: Vec<_> =
            path.split('/').map(|part| utf8_percent_encode(part, ENCODED).to_string()).collect();
        let encoded = |text: &[u8]| percent_encode(text, ENCODED).to_string();
        let mut query: Vec<_> = byte_pairs(request.uri.query().unwrap_or_default().as_bytes())
            .filter(|(key, _)| key != SIGNATURE.as_bytes())
            .map(|(key, value)| (encoded(&key), encoded(&value)))
            .collect();
        query.sort_unstable();
        let query: Vec<_> = query.into_iter().map(|(key, value)| format!("{key}={value}")).collect();
        let mut head = format!("{}\n{}\n{}\n", request.method, path.join("/"), query.join("&"));
        for name in self.headers.split(';') {
            let values = request.headers.get_all(name).iter().map(|value| {
                String::from_utf8_lossy(value.as_bytes())
                    .split_ascii_whitespace()
                    .collect::<Vec<_>>()
                    .join(" ")
            });
            let value = match host {
                Some(host) if name == HOST.as_str() => host.to_owned(),
                _ => values.collect::<Vec<_>>().join(","),
            };
            head += &format!("{name}:{value}\n");
        }
        format!("{head}\n{}\n", self.headers)
    }
}

/// A region becomes part of ARNs.
fn is_region(text: &str) -> bool {
    (1..=64).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

fn mac(key: &[u8], text: &str) -> Result<Hmac<Sha256>> {
    // HMAC takes keys of any length.
    let mac = Hmac::new_from_slice(key).map_err(|error| BAD_SIGNATURE.says(error.to_string()))?;
    Ok(Mac::chain_update(mac, text))
}

/// Returns the Unix seconds of a time such as `20261226T153000Z`.
fn seconds(stamp: &str) -> Option<i64> {
    let part = |from, to| stamp.get(from..to);
    let text = format!(
        "{}-{}-{}:{}:{}",
        part(0, 4)?,
        part(4, 6)?,
        part(6, 11)?,
        part(11, 13)?,
        part(13, stamp.len())?
    );
    humantime::parse_rfc3339(&text).ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs().try_into().ok()
}

/// Turns a time such as `Sat, 26 Dec 2026 15:30:00 GMT` into the form that is signed. botocore writes `-0000` for `GMT`.
fn from_http_date(date: &str) -> Option<String> {
    let date = date.replace(" -0000", " GMT").replace(" +0000", " GMT");
    let since = httpdate::parse_http_date(&date).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(stamp(since.as_secs().try_into().ok()?))
}

fn stamp(seconds: i64) -> String {
    let time = UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap_or_default());
    humantime::format_rfc3339_seconds(time).to_string().replace(['-', ':'], "")
}

#[cfg(test)]
mod tests;
