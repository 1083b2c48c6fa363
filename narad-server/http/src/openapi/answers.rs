//! The responses in the OpenAPI document: statuses, contents and headers.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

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
    /// The headers that it may have, each with a description.
    pub(crate) headers: &'static [(&'static str, &'static str)],
    /// The follow-up operations that use values from this response.
    pub(crate) links: &'static [Link],
}

/// An OpenAPI link to a follow-up operation. Each parameter is paired with the location of its value in the request or
/// the response.
pub(crate) struct Link {
    pub(crate) operation: &'static str,
    pub(crate) parameters: &'static [(&'static str, &'static str)],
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
    pub(crate) const fn new(status: u16, says: &'static str, content: Content) -> Self {
        Self { status, says, content, headers: &[], links: &[] }
    }

    pub(crate) const fn json<T: JsonSchema>(status: u16, says: &'static str) -> Self {
        Self::new(status, says, Content::Json(SchemaGenerator::subschema_for::<T>))
    }

    pub(crate) const fn empty(status: u16, says: &'static str) -> Self {
        Self::new(status, says, Content::None)
    }

    pub(crate) const fn leads_to(self, links: &'static [Link]) -> Self {
        Self { links, ..self }
    }

    pub(crate) fn describe(&self, answers: &mut SchemaGenerator) -> Value {
        let mut described = json!({"description": self.says});
        let headers = self.headers.iter().map(|(name, says)| {
            ((*name).to_owned(), json!({"description": says, "schema": {"type": "string"}}))
        });
        let headers: serde_json::Map<_, _> = headers.collect();
        let content = match self.content {
            Content::None => None,
            Content::Json(schema) => Some(json!({"application/json": {"schema": schema(answers)}})),
            Content::Messages(schema) => Some(both_forms(schema(answers))),
            Content::Text => Some(json!({"text/plain": {"schema": {"type": "string"}}})),
        };
        if let Value::Object(described) = &mut described {
            described.extend(content.map(|content| ("content".to_owned(), content)));
            if !headers.is_empty() {
                described.insert("headers".to_owned(), headers.into());
            }
            let links: serde_json::Map<_, _> = self.links.iter().map(Link::describe).collect();
            if !links.is_empty() {
                described.insert("links".to_owned(), links.into());
            }
        }
        described
    }
}

impl Link {
    fn describe(&self) -> (String, Value) {
        let parameters = self.parameters.iter().map(|(name, place)| ((*name).to_owned(), (*place).into()));
        let parameters: serde_json::Map<_, _> = parameters.collect();
        (self.operation.to_owned(), json!({"operationId": self.operation, "parameters": parameters}))
    }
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
    let mut described =
        json!({"description": says, "content": {"application/json": {"schema": body.as_value()}}});
    if let (Some(name), Value::Object(described)) = (header, &mut described) {
        described.insert("headers".to_owned(), json!({name: {"schema": {"type": "string"}}}));
    }
    described
}
