//! `Schema`: parses and compiles a JSON Schema, within limits on its size.

use std::sync::Arc;

use jsonschema::{Draft, Validator};
use serde_json::Value;

use crate::{
    Incompatible, compat,
    cost::Cost,
    nesting::{parse, without_spaces},
    patterns::{Engine, MAX_PATTERN_BYTES, compile},
    stack::with_stack,
};

/// The largest text of a schema, in bytes, without the white space between its tokens.
pub const MAX_SCHEMA_BYTES: usize = 64 << 10;
/// The deepest nesting of objects and arrays, in a schema and in a payload that is checked.
pub const MAX_DEPTH: usize = 256;
/// The maximum length of a quotation in an error, in characters.
const MAX_QUOTE: usize = 300;

/// A schema that a topic may have.
#[derive(Debug, Clone)]
pub struct Schema {
    pub(crate) text: Arc<str>,
    pub(crate) value: Arc<Value>,
    pub(crate) draft: Draft,
    pub(crate) cost: Cost,
    pub(crate) engine: Engine,
}

/// Why a schema was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SchemaError(String);

impl SchemaError {
    pub(crate) fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }
}

impl Schema {
    /// Parses and checks a schema. This takes milliseconds if it is large: do not call it on an async thread.
    ///
    /// # Errors
    /// The text is not JSON, or not a schema of a known draft. The schema refers to something outside itself, or
    /// exceeds a limit.
    pub fn new(text: &str) -> Result<Self, SchemaError> {
        let kept = if text.len() > MAX_SCHEMA_BYTES { &without_spaces(text) } else { text };
        if kept.len() > MAX_SCHEMA_BYTES {
            let reason =
                format!("{} bytes without white space; at most {MAX_SCHEMA_BYTES} are taken", kept.len());
            return Err(SchemaError(reason));
        }
        let (value, _) = parse(text.as_bytes(), MAX_DEPTH).map_err(SchemaError)?;
        if !matches!(value, Value::Object(_) | Value::Bool(_)) {
            return Err(SchemaError::new("a JSON Schema is an object, true or false"));
        }
        let draft = draft_of(&value)?;
        let cost = Cost::of(&value, draft)?;
        let mut schema =
            Self { text: kept.into(), value: Arc::new(value), draft, cost, engine: Engine::Linear };
        if let Err(error) = schema.compiled(MAX_PATTERN_BYTES) {
            schema.engine = Engine::for_look_around(&schema.value).ok_or(error)??;
            schema.compiled(MAX_PATTERN_BYTES)?;
        }
        Ok(schema)
    }

    /// The text that [`new`](Self::new) was given, without its white space if it was too large with it.
    pub fn text(&self) -> &Arc<str> {
        &self.text
    }

    /// Returns true if the two schemas are equal, ignoring white space and the order of fields.
    pub fn is_same(&self, other: &Self) -> bool {
        self.value == other.value
    }

    /// Checks that this schema accepts every document that `current` accepts. `docs/reference/api/topics.md` states the rule.
    ///
    /// # Errors
    /// The first place where this schema is, or might be, stricter.
    pub fn check_successor_of(&self, current: &Self) -> Result<(), Incompatible> {
        with_stack(self.is_long() || current.is_long(), || compat::check(current, self))
            .map_err(|reason| Incompatible { place: String::new(), reason })?
    }

    /// Compiles it with a limit in bytes for each regular expression.
    pub(crate) fn compiled(&self, limit: usize) -> Result<Validator, SchemaError> {
        with_stack(self.is_long(), || compile(&self.value, self.draft, self.engine, limit))
            .map_err(SchemaError)?
    }

    /// Returns true if the text has room for more parts in a row than a usual stack holds.
    fn is_long(&self) -> bool {
        self.text.len() > 1 << 10
    }
}

fn draft_of(value: &Value) -> Result<Draft, SchemaError> {
    let Some(named) = value.get("$schema") else { return Ok(Draft::Draft202012) };
    let known = named.as_str().map(|uri| match uri.trim_end_matches('#') {
        "http://json-schema.org/draft-04/schema" => Some(Draft::Draft4),
        "http://json-schema.org/draft-06/schema" => Some(Draft::Draft6),
        "http://json-schema.org/draft-07/schema" => Some(Draft::Draft7),
        "https://json-schema.org/draft/2019-09/schema" => Some(Draft::Draft201909),
        "https://json-schema.org/draft/2020-12/schema" => Some(Draft::Draft202012),
        _ => None,
    });
    known.flatten().ok_or_else(|| {
        let reason = "$schema: draft 4, 6, 7, 2019-09 or 2020-12 of json-schema.org is expected, not";
        SchemaError(format!("{reason} {}", quoted(&named.to_string())))
    })
}

/// Truncates `text` for quoting in an error. Text from a client can be long.
pub(crate) fn quoted(text: &str) -> String {
    match text.char_indices().nth(MAX_QUOTE) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::patterns::MAX_PATTERNS;

    #[test]
    fn schemas_of_every_draft_are_taken() {
        for text in [
            "true",
            "{}",
            r##"{"type":"object","properties":{"a":{"$ref":"#/$defs/b"}},"$defs":{"b":{"type":"integer"}}}"##,
            r#"{"$schema":"http://json-schema.org/draft-04/schema#","minimum":1,"exclusiveMinimum":true}"#,
            r##"{"$schema":"http://json-schema.org/draft-07/schema#","definitions":{"a":{}},"$ref":"#/definitions/a"}"##,
            r#"{"$id":"https://example.org/a","$ref":"https://example.org/a#/$defs/x","$defs":{"x":true}}"#,
            r##"{"properties":{"left":{"$ref":"#"},"right":{"$ref":"#"},"$ref":{"type":"string"}}}"##,
        ] {
            assert!(Schema::new(text).is_ok(), "{text}: {:?}", Schema::new(text).err());
        }
    }

    #[test]
    fn a_schema_counts_without_its_indentation() {
        let indented = |gap: &str| format!("{{{gap}\"title\":{gap}\"a \\\" b\",\"minimum\":1{gap}2}}");
        let gap = " \r\n\t".repeat(MAX_SCHEMA_BYTES);

        let schema = Schema::new(&indented(&gap).replace("2}", "}")).unwrap();

        assert_eq!(&**schema.text(), r#"{"title":"a \" b","minimum":1}"#);
        assert!(Schema::new(&indented(&gap)).unwrap_err().to_string().contains("not JSON"));
    }

    #[test]
    fn what_is_no_schema_for_a_topic_is_named() {
        let deep = format!("{}true{}", r#"{"not":"#.repeat(300), "}".repeat(300));
        let long = format!(r#"{{"title":"{}"}}"#, "x".repeat(MAX_SCHEMA_BYTES));
        let patterns: Vec<_> =
            (0..=MAX_PATTERNS).map(|number| format!(r#"{{"pattern":"{number}"}}"#)).collect();
        let patterns = format!(r#"{{"anyOf":[{}]}}"#, patterns.join(","));
        for (text, name) in [
            ("\"{}\"", "object"),
            ("{", "JSON"),
            (r#"{"type":"strin"}"#, "/type"),
            (r#"{"properties":{"a":{"minimum":"1"}}}"#, "/properties/a/minimum"),
            (r#"{"$ref":"http://example.org/x.json"}"#, "http://example.org/x.json"),
            (r#"{"$defs":{"unused":{"$ref":"file:///etc/passwd"}}}"#, "/etc/passwd"),
            (r#"{"items":{"$ref":"other.json#/a"}}"#, "other.json#/a"),
            (r##"{"$ref":"#/$defs/none"}"##, "/$defs/none"),
            (r##"{"$ref":"#"}"##, "itself"),
            (r##"{"$defs":{"a":{"allOf":[{"$ref":"#/$defs/a"}]}},"$ref":"#/$defs/a"}"##, "itself"),
            (r##"{"$defs":{"x":{"$anchor":"x"}},"$ref":"#x"}"##, "pointer"),
            (r##"{"$dynamicRef":"#x"}"##, "$dynamicRef"),
            (r#"{"items":{"$id":"https://example.org/b"}}"#, "$id"),
            (r#"{"$schema":"http://example.org/meta"}"#, "http://example.org/meta"),
            (r#"{"pattern":"(?=a"}"#, "/pattern"),
            (r#"{"pattern":"(a{1000}){1000}"}"#, "/pattern"),
            (r#"{"pattern":"^[^@]{1,64}@[^@]{1,255}$"}"#, "262144 bytes"),
            (r#"{"patternProperties":{"^[^@]{1,64}@[^@]{1,255}$":true}}"#, "262144 bytes"),
            (&deep, "256"),
            (&long, "65536"),
            (&patterns, "64"),
        ] {
            let error = Schema::new(text).unwrap_err().to_string();
            assert!(error.contains(name), "{text:.80}: {error}");
            assert!(error.len() < 1000, "{error}");
        }
    }
}
