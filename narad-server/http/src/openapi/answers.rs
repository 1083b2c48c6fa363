//! The responses in the OpenAPI document: statuses, contents and headers.

use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::requests::form::BINARY;

/// Error statuses that any request can get before it reaches a route. The causes: a truncated, late or oversized body,
/// a cross-origin browser request, or an oversized head.
pub(crate) const ANY: &[u16] = &[400, 403, 408, 413, 431];
/// Additional error statuses of routes that need credentials. The causes: missing or wrong credentials, too many wrong
/// attempts, too many concurrent checks, or a failure of the check.
pub(crate) const WITH_CREDENTIALS: &[u16] = &[401, 429, 500, 503];

/// An answer that is not an error.
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) says: &'static str,
    pub(crate) content: Content,
    /// The operations that can follow this response.
    pub(crate) next: &'static [&'static str],
    /// Their parameters, each with the location of its value in the request or the response.
    pub(crate) values: &'static [(&'static str, &'static str)],
}

/// The content of an answer.
pub(crate) enum Content {
    None,
    Json(fn(&mut SchemaGenerator) -> Schema),
    /// JSON of this type, or a binary list of messages.
    Messages(fn(&mut SchemaGenerator) -> Schema),
    Text,
}

impl Answer {
    /// Describes the answer. `may_wait` is true if its operation has the parameter `wait`.
    pub(crate) fn describe(&self, answers: &mut SchemaGenerator, may_wait: bool) -> Value {
        let content = match self.content {
            Content::None => Value::Null,
            Content::Json(schema) => json!({"application/json": {"schema": schema(answers)}}),
            Content::Messages(schema) => both_forms(schema(answers)),
            Content::Text => json!({"text/plain": {"schema": {"type": "string"}}}),
        };
        let clamped =
            json!({"description": "The longest wait, when `wait` was longer", "schema": {"type": "string"}});
        let values: Map<_, _> =
            self.values.iter().map(|&(name, place)| (name.into(), place.into())).collect();
        let link = |&id: &&str| (id.to_owned(), json!({"operationId": id, "parameters": values}));
        let links: Map<_, _> = self.next.iter().map(link).collect();
        without_nulls(json!({
            "description": self.says,
            "content": content,
            "headers": may_wait.then(|| json!({"X-Narad-Wait-Clamped": clamped})),
            "links": (!links.is_empty()).then_some(links),
        }))
    }
}

/// Leaves out the fields of an object that are null.
pub(super) fn without_nulls(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

/// Describes a body that is JSON with this schema, or has the binary form.
pub(super) fn both_forms(json: Schema) -> Value {
    let description = "Messages with lengths in place of JSON: see docs/reference/api/binary.md";
    json!({
        "application/json": {"schema": json},
        BINARY: {"schema": {"type": "string", "format": "binary", "description": description}},
    })
}

/// Describes the error with this status.
pub(crate) fn error(status: u16, body: &Schema) -> Value {
    let (says, header) = match status {
        400 => ("The request is malformed, or what it asks for is not possible", None),
        401 => ("No credentials, or wrong ones", Some("WWW-Authenticate")),
        403 => ("Not allowed: no grant, or a browser sends it from another origin", None),
        404 => ("Something that the request names does not exist", None),
        408 => ("The body did not arrive in time", None),
        409 => ("The request conflicts with what exists", None),
        410 => ("The message or the lease is gone", None),
        413 => ("The body is too large", None),
        415 => ("The encoding of the body is not supported", None),
        429 => (
            "Too many requests of this kind, a limit that is used up, or wrong passwords",
            Some("Retry-After"),
        ),
        431 => ("The head of the request is too large", None),
        503 => {
            ("Not now: the disk is full, too much waits, or the server starts or stops", Some("Retry-After"))
        }
        _ => ("The server failed", None),
    };
    without_nulls(json!({
        "description": says,
        "content": {"application/json": {"schema": body.as_value()}},
        "headers": header.map(|name| json!({name: {"schema": {"type": "string"}}})),
    }))
}
