//! Rejects misspelt query parameters, because a lost `key` breaks message order. Other unknown parameters are ignored,
//! unless the operation is strict.

use axum::http::Method;

use crate::{ApiError, openapi, requests::params::Query};

/// Only routes with this prefix are checked. Probes and scrapers add their own parameters to the others.
const API: &str = "/v1/";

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
        if operation.strict {
            return Err(ApiError::bad_request(format!("{name}: unknown parameter")));
        }
    }
    Ok(())
}

/// Returns true if `name` differs from `known` only in case and in one letter: added, missing, replaced or swapped.
fn is_misspelling(name: &str, known: &str) -> bool {
    // The lengths are compared first, because a name can be as long as the head of a request.
    name.len().abs_diff(known.len()) <= 4 && strsim::osa_distance(&name.to_ascii_lowercase(), known) <= 1
}
