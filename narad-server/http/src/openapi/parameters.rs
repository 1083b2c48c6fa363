//! The path and query parameters in the OpenAPI document.

use serde_json::{Value, json};

use crate::PATTERN_OF_NAMES;

/// The answers of an operation with this parameter say if they have shortened the wait.
pub(super) const WAIT: Parameter =
    Parameter::new("wait", Kind::Duration, "How long to wait for a message, such as `5s`");

/// An optional query parameter.
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    pub(crate) says: &'static str,
    pub(crate) kind: Kind,
}

/// The type of a parameter.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    /// An integer between these inclusive bounds.
    Number(u64, u64),
    /// A duration, such as `1m30s`.
    Duration,
    /// `true` or `false`.
    Flag,
    /// One of these.
    OneOf(&'static [&'static str]),
    Text,
}

impl Parameter {
    pub(crate) const fn new(name: &'static str, kind: Kind, says: &'static str) -> Self {
        Self { name, says, kind }
    }

    pub(crate) fn describe(&self) -> Value {
        let schema = match self.kind {
            Kind::Number(least, most) => json!({"type": "integer", "minimum": least, "maximum": most}),
            Kind::Duration => {
                let pattern = "^(0|([0-9]{1,6}(\\.[0-9]{1,3})?(ns|us|ms|s|m|h|d)){1,3})$";
                json!({"type": "string", "pattern": pattern})
            }
            Kind::Flag => json!({"type": "string", "enum": ["true", "false"]}),
            Kind::OneOf(values) => json!({"type": "string", "enum": values}),
            Kind::Text => json!({"type": "string"}),
        };
        json!({"name": self.name, "in": "query", "required": false, "description": self.says, "schema": schema})
    }
}

/// Describes the header `Idempotency-Key`.
pub(crate) fn idempotency_key() -> Value {
    json!({
        "name": "Idempotency-Key",
        "in": "header",
        "required": false,
        "description": "The same request with the same key stores nothing again for 10 minutes",
        "schema": {"type": "string", "pattern": "^[!-~]{1,128}$"},
    })
}

/// Describes the parameters that `path` has in braces.
pub(crate) fn of_path(path: &str) -> Vec<Value> {
    let names = path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let described = names.map(|name| {
        let says = match name {
            "topic" => "The topic's name",
            "child" => "The child's name",
            "user" => "The user's name",
            "group" => "The group's name",
            "token" => "The token's id",
            "key" => "The access key's id",
            "member" => "The node's name",
            "partition" => "The partition's number",
            "backup" => "The backup's id",
            "restore" => "The restore's id",
            _ => "The directory's name below topics/",
        };
        let schema = if name == "token" {
            json!({"type": "string", "pattern": "^[0-9a-f]{12}$"})
        } else if ["directory", "member", "key"].contains(&name) {
            json!({"type": "string", "minLength": 1})
        } else if name == "partition" {
            json!({"type": "integer", "minimum": 0, "maximum": u32::MAX})
        } else if name == "group" {
            json!({"type": "string", "pattern": "^[A-Za-z0-9._-]{1,64}$", "not": {"enum": [".", ".."]}})
        } else {
            json!({"type": "string", "pattern": PATTERN_OF_NAMES, "not": {"enum": [".", ".."]}})
        };
        json!({"name": name, "in": "path", "required": true, "description": says, "schema": schema})
    });
    described.collect()
}
