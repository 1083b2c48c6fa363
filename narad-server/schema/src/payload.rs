//! Checks payloads against a schema.

use jsonschema::Validator;
use serde_json::Value;

use super::{
    Schema, SchemaError,
    cost::Cost,
    nesting::parse,
    patterns::{Engine, MAX_PATTERN_BYTES},
    quoted,
    stack::{USUAL_VISITS, with_stack},
};

/// The largest payload that may be checked on the async thread, in bytes.
const SMALL: usize = 16 << 10;
/// The maximum work on the async thread: the visits that each byte can cause, added up. That takes tens of
/// microseconds, less than handing the payload to another thread.
const QUICK: u64 = 256 << 10;
/// So many bytes of each payload count with all visits, and the rest only with those that can repeat.
const VISIT_BYTES: usize = 64;
/// The approximate memory of one error of the library, and the most that those for one payload may take, in bytes.
const BYTES_OF_ERROR: u64 = 512;
const MAX_ERROR_BYTES: u64 = 128 << 20;
/// Enough for most regular expressions, in bytes.
const USUAL_PATTERN_BYTES: usize = 32 << 10;

/// A schema that is ready to check payloads.
#[derive(Debug)]
pub struct Checker {
    validator: Validator,
    cost: Cost,
    engine: Engine,
    bytes: usize,
}

/// Why a payload does not match the schema: the place in it, and what is wrong there.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(String);

impl Schema {
    /// Compiles the schema. This takes milliseconds if it is large: do not call it on an async thread.
    ///
    /// # Errors
    /// The system gives no thread to compile a long schema.
    pub fn checker(&self) -> Result<Checker, SchemaError> {
        // The library does not say how large a regular expression is, so each counts with its limit.
        let within = |limit| {
            let validator = self.compiled(limit)?;
            let bytes = self.cost.bytes(self.text.len(), self.engine, limit);
            Ok(Checker { validator, cost: self.cost, engine: self.engine, bytes })
        };
        within(USUAL_PATTERN_BYTES).or_else(|_| within(MAX_PATTERN_BYTES))
    }
}

impl Checker {
    /// Returns true if checking a payload of `bytes` is faster than handing it to another thread.
    pub fn is_quick(&self, bytes: usize) -> bool {
        self.are_quick(bytes, bytes)
    }

    /// Like [`is_quick`](Self::is_quick), for `count` payloads with `bytes` in all.
    pub fn are_quick(&self, count: usize, bytes: usize) -> bool {
        let once = count.saturating_mul(VISIT_BYTES).min(bytes);
        bytes <= SMALL
            && self.engine == Engine::Linear
            && !self.cost.repeats_visits()
            && once as u64 * self.cost.met() + (bytes - once) as u64 * self.cost.per_byte() <= QUICK
    }

    /// Returns roughly how much memory this takes, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Checks one payload.
    ///
    /// # Errors
    /// It is not JSON, nests too deep, or is not what the schema asks for.
    pub fn check(&self, payload: &[u8]) -> Result<(), Refusal> {
        let (value, levels) = parse(payload, self.cost.depth()).map_err(|error| Refusal(quoted(&error)))?;
        let most = self.cost.values(levels);
        // Each value takes at least one byte, and one more separates it from the next.
        if most <= (payload.len() / 2) as u64 && count(&value) > most {
            let reason =
                "a document that nests so deep has, for a schema with lists and parts so many, at most";
            return Err(Refusal(format!("it has too many values: {reason} {most}")));
        }
        with_stack(self.cost.nested_visits(levels) > USUAL_VISITS, || self.validate(&value, levels))
            .map_err(Refusal)?
    }

    fn validate(&self, value: &Value, levels: usize) -> Result<(), Refusal> {
        if self.validator.is_valid(value) {
            return Ok(());
        }
        if self.cost.errors(levels).saturating_mul(error_bytes(value, self.cost.quotation()))
            > MAX_ERROR_BYTES
        {
            let reason = "the place is not named, because the document is too large or deep for that with anyOf or oneOf";
            return Err(Refusal(reason.to_owned()));
        }
        self.validator.validate(value).map_err(|error| {
            let (place, reason) = (error.instance_path().to_string(), error.masked().to_string());
            let place = if place.is_empty() { "the document" } else { &place };
            Refusal(format!("at {}: {}", quoted(place), quoted(&reason)))
        })
    }
}

/// Returns roughly the memory of an error for each value in `value`, if its place and quotation take `overhead` bytes.
fn error_bytes(value: &Value, overhead: u64) -> u64 {
    let inside = match value {
        Value::Array(values) => values.iter().map(|value| error_bytes(value, overhead + 2)).sum(),
        Value::Object(map) => {
            map.iter().map(|(name, value)| error_bytes(value, overhead + 1 + name.len() as u64)).sum()
        }
        Value::String(text) => text.len() as u64,
        _ => 0,
    };
    BYTES_OF_ERROR + overhead + inside
}

/// Counts the values in `value`, including itself.
fn count(value: &Value) -> u64 {
    let (mut count, mut left) = (0, vec![value]);
    while let Some(value) = left.pop() {
        count += 1;
        match value {
            Value::Array(values) => left.extend(values),
            Value::Object(map) => left.extend(map.values()),
            _ => {}
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn checker(schema: &str) -> Checker {
        Schema::new(schema).unwrap().checker().unwrap()
    }

    #[test]
    fn a_refusal_says_where_and_why_and_is_short() {
        let checker = checker(
            r#"{"type":"object","properties":{"a":{"type":"array","items":{"type":"string"}}},"additionalProperties":false}"#,
        );
        assert_eq!(checker.check(br#"{"a":["x"]}"#), Ok(()));
        let long = format!(r#"{{"{}":1}}"#, "y".repeat(1 << 20));
        for (payload, name) in [
            (r#"{"a":["x",1]}"#, "/a/1"),
            (r#"{"b":1}"#, "'b'"),
            ("[]", "the document"),
            ("hello", "not JSON"),
            ("", "not JSON"),
            (&long, "yyy"),
        ] {
            let error = checker.check(payload.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(name), "{payload:.80}: {error}");
            assert!(error.len() < 1000, "{error}");
        }
        assert!(checker.check(b"\xff").unwrap_err().to_string().contains("not JSON"));
    }

    #[test]
    fn depth_is_bounded_and_expressions_run_in_time_that_is_linear() {
        let any = checker("true");
        let nested = |levels: usize| [vec![b'['; levels], vec![b']'; levels]].concat();
        assert_eq!(any.check(&nested(256)), Ok(()));
        assert!(any.check(&nested(257)).unwrap_err().to_string().contains("257"));
        // An engine that backtracks would take practically forever.
        let evil = checker(r#"{"pattern":"^(a+)+$"}"#);
        assert!(evil.check(format!("\"{}b\"", "a".repeat(100_000)).as_bytes()).is_err());
    }

    #[test]
    fn a_document_of_many_values_is_not_held_against_long_lists() {
        let names: Vec<String> = (0..5000).map(|number| format!("\"{number}\"")).collect();
        let names = names.join(",");
        let many = format!("[{}0]", "0,".repeat(500_000));
        for schema in [
            format!(r#"{{"items":{{"enum":[{names}]}}}}"#),
            format!(r#"{{"items":{{"dependentRequired":{{"a":[{names}]}}}}}}"#),
            format!(r#"{{"items":{{"allOf":[{}true]}}}}"#, r#"{"type":"integer"},"#.repeat(3000)),
        ] {
            let checker = checker(&schema);
            let error = checker.check(many.as_bytes()).unwrap_err().to_string();
            assert!(error.contains("too many values"), "{schema:.60}: {error}");
            assert!(!checker.check(b"[\"1\"]").is_err_and(|error| error.to_string().contains("too many")));
        }
        let plain = checker(r#"{"items":{"type":"integer"}}"#);
        assert_eq!(plain.check(many.as_bytes()), Ok(()));
    }

    #[test]
    fn only_a_large_expression_counts_with_the_largest_size() {
        let usual = checker(r#"{"pattern":"^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$"}"#);
        let large = checker(r#"{"pattern":"^[^@]{1,64}@"}"#);

        assert!(usual.bytes() < 40 << 10 && large.bytes() > 256 << 10);
        assert!(large.check(br#""a@""#).is_ok() && large.check(br#""@""#).is_err());
    }

    #[test]
    fn what_is_checked_at_once_is_small() {
        let small = checker(r#"{"type":"object","properties":{"a":{"type":"string"}}}"#);
        assert!(small.is_quick(1024) && !small.is_quick(1 << 20));
    }

    #[test]
    fn only_work_that_grows_with_a_payload_limits_its_size() {
        let (list, length) = (json!({"enum": Vec::from_iter(0..2000)}), json!({"maxLength": 5}));
        let fields = Value::from_iter((0..200).map(|name| (name.to_string(), length.clone())));
        for (schema, is_quick) in [
            (json!({"properties": {"a": list}}), true),
            (json!({"properties": fields}), true),
            (json!({"properties": {"a": {"items": list}}}), false),
            (json!({"additionalProperties": list}), false),
            (json!({"properties": {"a": list, "b": {"$ref": "#"}}}), false),
            (json!({"allOf": vec![length; 200]}), false),
        ] {
            let checker = checker(&schema.to_string());
            assert_eq!(checker.are_quick(1, 4000), is_quick, "{:.60}", schema.to_string());
            assert!(checker.are_quick(1, 100) && !checker.are_quick(100, 4000));
        }
    }
}
