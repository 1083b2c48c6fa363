//! Rejects unknown query parameters. A typo would otherwise go unnoticed: a misspelt `key` breaks message order.

use axum::http::Method;

use crate::{
    ApiError,
    openapi::{self, Operation},
    requests::params::Query,
};

/// Only routes with this prefix are checked. Probes and scrapers add their own parameters to the others.
const API: &str = "/v1/";

/// Checks the names of the query's parameters. Names that begin with `_` belong to the client.
pub(crate) fn check(route: Option<&str>, method: &Method, query: &Query) -> Result<(), ApiError> {
    let mut names = query.names().filter(|name| !name.starts_with(b"_")).peekable();
    let path = route.filter(|path| names.peek().is_some() && path.starts_with(API));
    let Some(operation) = path.and_then(|path| openapi::operation(path, method)) else { return Ok(()) };
    let is_known = |name: &[u8]| operation.query.iter().any(|known| known.name.as_bytes() == name);
    match names.find(|name| !is_known(name)) {
        Some(name) => Err(ApiError::bad_request(explain(&String::from_utf8_lossy(name), operation))),
        None => Ok(()),
    }
}

fn explain(name: &str, operation: &Operation) -> String {
    let likeness = |known: &str| strsim::jaro_winkler(name, known);
    let known = operation.query.iter().map(|parameter| parameter.name);
    match known.clone().max_by(|a, b| likeness(a).total_cmp(&likeness(b))) {
        Some(nearest) => {
            let known: Vec<_> = known.collect();
            format!(
                "{name}: unknown parameter; did you mean {nearest}? This request takes {}",
                known.join(", ")
            )
        }
        None if operation.has_json_body() => {
            format!("{name}: unknown parameter; this request has its options in a JSON body")
        }
        None => format!("{name}: unknown parameter; this request has none"),
    }
}
