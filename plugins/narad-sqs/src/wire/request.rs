//! Finds the protocol, the action and the parameters of a request.

use std::borrow::Cow;

use axum::http::{
    HeaderName,
    header::{ACCEPT, CONTENT_TYPE},
    request::Parts,
};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{
    form::{self, MAX_PARAMETERS},
    surrogates,
};
use crate::fault::{MALFORMED, NO_ACTION, Result};

/// The header that names the action in the JSON protocol.
pub(crate) const TARGET: HeaderName = HeaderName::from_static("x-amz-target");
const FORM: &[u8] = b"application/x-www-form-urlencoded";

/// How a request wants its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    Json,
    /// The query protocol, with answers in XML.
    Query,
    /// The query protocol, with the same answers written as JSON.
    QueryAsJson,
}

impl Dialect {
    /// Returns the protocol of a request. `body` is `None` until it is read.
    ///
    /// Some clients send [`TARGET`] with a form, and curl calls each body a form. A JSON object is never read as a form:
    /// its `Content-Type` may not be signed, and a text in it can look like parameters.
    pub(crate) fn of(request: &Parts, body: Option<&[u8]>) -> Self {
        let headers = &request.headers;
        let is_form = || {
            let essence = headers.get(CONTENT_TYPE).and_then(|value| value.as_bytes().get(..FORM.len()));
            essence.is_some_and(|essence| essence.eq_ignore_ascii_case(FORM))
        };
        let is_json = || match body.map(<[u8]>::trim_ascii_start) {
            Some([b'{', ..]) => true,
            Some([]) => !has_action_in_url(request),
            _ => !is_form() && !has_action_in_url(request),
        };
        if headers.contains_key(TARGET) && is_json() {
            Self::Json
        } else if headers.get(ACCEPT).is_some_and(|accept| accept == "application/json") {
            Self::QueryAsJson
        } else {
            Self::Query
        }
    }
}

/// Returns true if the query of the request names an action.
pub(crate) fn has_action_in_url(request: &Parts) -> bool {
    request.uri.query().is_some_and(|query| query.split('&').any(|pair| pair.starts_with("Action=")))
}

/// The parameters of a request.
#[derive(Debug)]
pub(crate) enum Input {
    Json(Bytes),
    Form(Value),
}

impl Input {
    pub(crate) fn parse<T: DeserializeOwned>(self) -> Result<T> {
        let parsed = match self {
            Self::Json(body) if body.is_empty() => serde_json::from_slice(b"{}"),
            // serde would also fill a struct from a list.
            Self::Json(body) if !body.trim_ascii_start().starts_with(b"{") => {
                return Err(MALFORMED.says("The body is not a JSON object."));
            }
            // Each value takes far more memory than its text.
            Self::Json(body) if body.len() > MAX_PARAMETERS && commas(&body) >= MAX_PARAMETERS => {
                return Err(form::too_many());
            }
            // One check of the whole text is quicker than one of each string.
            Self::Json(body) => {
                str::from_utf8(&body).map_or_else(|_| serde_json::from_slice(&body), serde_json::from_str)
            }
            Self::Form(parameters) => serde_json::from_value(parameters),
        };
        parsed.map_err(|error| MALFORMED.says(format!("The parameters cannot be read: {error}")))
    }

    /// Like [`parse`](Self::parse), for messages. Half of a character fails only the message that has it.
    pub(crate) fn parse_messages<T: DeserializeOwned>(self) -> Result<T> {
        let Self::Json(body) = self else { return self.parse() };
        Self::Json(body.clone())
            .parse()
            .or_else(|_| Self::Json(surrogates::mark_in_json(&body).into()).parse())
    }
}

/// Counts the commas of a JSON document that are outside of its strings.
fn commas(json: &[u8]) -> usize {
    let (mut bytes, mut is_inside, mut count) = (json.iter(), false, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_inside = !is_inside,
            b'\\' => _ = bytes.next(),
            b',' if !is_inside => count += 1,
            _ => {}
        }
    }
    count
}

/// Returns the name of the action, and its parameters.
pub(crate) fn read(request: &Parts, body: Bytes) -> Result<(Cow<'_, str>, Input)> {
    if let (Dialect::Json, Some(target)) = (Dialect::of(request, Some(&body)), request.headers.get(TARGET)) {
        let name = target.as_bytes().strip_prefix(b"AmazonSQS.").unwrap_or(target.as_bytes());
        return Ok((String::from_utf8_lossy(name), Input::Json(body)));
    }
    let query = request.uri.query().unwrap_or_default();
    let parameters = form::parameters(form::pairs(query.as_bytes()).chain(form::pairs(&body)))?;
    let action = parameters.get("Action").and_then(Value::as_str).map(str::to_owned);
    Ok((action.ok_or_else(|| NO_ACTION.says("The request has no Action."))?.into(), Input::Form(parameters)))
}
