//! Refuses unknown query parameters, so that a request does what it says. Only a route that shows something other than
//! messages ignores them, unless they look misspelt.

use axum::http::Method;

use crate::{ApiError, PRODUCE, PRODUCE_BATCH, openapi, requests::params::Query};

/// Only routes with this prefix are checked. Probes and scrapers add their own parameters to the others.
const API: &str = "/v1/";

/// A property of a message, which the two routes that produce take in different places.
struct Property {
    /// Its names as a parameter and as a field.
    names: &'static [&'static str],
    /// Where the produce of one message has it.
    single: &'static str,
    /// Where a batch has it.
    batch: &'static str,
}

const PROPERTIES: &[Property] = &[
    Property {
        names: &["key", "key_encoding"],
        single: "the parameter key",
        batch: "\"key\" of each message",
    },
    Property {
        names: &["partition"],
        single: "the parameter partition",
        batch: "\"partition\" of each message",
    },
    Property {
        names: &["tombstone"],
        single: "the parameter tombstone",
        batch: "\"tombstone\" of each message",
    },
    Property {
        names: &["deliver_after", "deliver_after_ms"],
        single: "the parameter deliver_after",
        batch: "\"deliver_after_ms\" of each message",
    },
    Property {
        names: &["deliver_at", "deliver_at_ms"],
        single: "the parameter deliver_at",
        batch: "\"deliver_at_ms\" of each message",
    },
    Property {
        names: &["expected_offset"],
        single: "the parameter expected_offset",
        batch: "\"expected_offset\" beside \"messages\"",
    },
    Property { names: &["headers"], single: "Narad-Header-NAME", batch: "\"headers\" of each message" },
    Property {
        names: &["payload_encoding"],
        single: "the bytes as the body",
        batch: "\"payload_encoding\" of each message",
    },
];

/// Checks the names of the query's parameters. Names that begin with `_` belong to the client.
pub(crate) fn check(route: Option<&str>, method: &Method, query: &Query) -> Result<(), ApiError> {
    let mut names = query.names().filter(|name| !name.starts_with(b"_")).peekable();
    let path = route.filter(|path| names.peek().is_some() && path.starts_with(API));
    let Some(operation) = path.and_then(|path| openapi::operation(path, method)) else { return Ok(()) };
    let known = || operation.query.iter().map(|parameter| parameter.name);
    for name in names.filter(|name| !known().any(|known| known.as_bytes() == *name)) {
        let name = String::from_utf8_lossy(name);
        if let Some(meant) = known().find(|known| is_misspelling(&name, known)) {
            return Err(ApiError::bad_request(format!("{name}: unknown parameter; did you mean {meant}?")));
        }
        if let Some(advice) = path.and_then(|path| misplaced(path, &name)) {
            return Err(ApiError::bad_request(format!("{name}: {advice}")));
        }
        if operation.refuses_unknown_parameters() {
            let known = known().collect::<Vec<_>>().join(", ");
            let known = if known.is_empty() { "none" } else { &known };
            return Err(ApiError::bad_request(format!(
                "{name}: unknown parameter; this route takes {known}"
            )));
        }
    }
    Ok(())
}

/// Returns where a produce takes the property that the unknown parameter `name` stands for.
fn misplaced(path: &str, name: &str) -> Option<String> {
    let property =
        || PROPERTIES.iter().find(|property| property.names.iter().any(|known| is_misspelling(name, known)));
    match path {
        PRODUCE => Some(format!("unknown parameter; use {}", property()?.single)),
        PRODUCE_BATCH => Some(format!("a batch has it in its body, as {}", property()?.batch)),
        _ => None,
    }
}

/// Returns true if `name` differs from `known` only in case and in one letter: added, missing, replaced or swapped.
fn is_misspelling(name: &str, known: &str) -> bool {
    // The lengths are compared first, because a name can be as long as the head of a request.
    name.len().abs_diff(known.len()) <= 4 && strsim::osa_distance(&name.to_ascii_lowercase(), known) <= 1
}
