//! Logs refused signatures, so that an operator finds the program with the wrong key. It never logs a secret.

use std::net::IpAddr;

use axum::http::request::Parts;

use crate::{
    fault::{BAD_SIGNATURE, Fault, INCOMPLETE_SIGNATURE, UNKNOWN_KEY},
    signature::Signature,
};

/// The length of a key's id at AWS. A secret has 40 characters.
const AWS_ID: usize = 20;
/// The most characters of a key's id and of a reason.
const LONGEST: usize = 200;

/// Logs `fault` if it refuses the key or the signature of the request.
pub(crate) fn log(fault: &Fault, request: &Parts, peer: IpAddr) {
    let key = || Signature::of(request).map(|signature| shown(&signature.key_id)).unwrap_or_default();
    let reason = || String::from_iter(fault.message.chars().take(LONGEST));
    // The log takes one line a minute from each of these places, so one kind does not hide another.
    match fault.code {
        UNKNOWN_KEY => tracing::warn!(%peer, key = key(), "an SQS request has an unknown access key"),
        BAD_SIGNATURE => {
            tracing::warn!(%peer, key = key(), reason = reason(), "an SQS request has a wrong signature")
        }
        INCOMPLETE_SIGNATURE => {
            tracing::warn!(%peer, reason = reason(), "an SQS request has a malformed signature")
        }
        _ => {}
    }
}

/// Returns the id of a key for the log. Anything that does not look like an id may be a secret in the wrong place, and
/// is cut short.
fn shown(id: &str) -> String {
    let is_ours = id.starts_with("NARAD") && id.contains('.');
    let is_of_aws =
        id.len() <= AWS_ID && id.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit());
    if is_ours || is_of_aws {
        return id.chars().take(LONGEST).collect();
    }
    id.chars().take(4).chain("...".chars()).collect()
}
