//! Compiles a schema with an engine for its regular expressions, and bounds their work and their memory.

use std::collections::BTreeSet;

use jsonschema::{Draft, PatternOptions, Validator, error::ValidationErrorKind};
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::{SchemaError, quoted};

/// The maximum number of regular expressions in a schema.
pub(crate) const MAX_PATTERNS: usize = 64;
/// The largest compiled regular expression, and the largest cache of a running one, in bytes.
pub(crate) const MAX_PATTERN_BYTES: usize = 256 << 10;
/// The most steps back for one string.
const MAX_BACKTRACKS: usize = 10_000;
/// The most text of different expressions in a schema with a look-around, in bytes.
const MAX_BACKTRACKING_TEXT: usize = 4 << 10;
/// The backtracking engine compiles an expression in pieces. A large piece has at least so many bytes of text.
const PIECE_TEXT: usize = 8;

/// What runs the regular expressions of a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Engine {
    /// It reads each byte once, and has no look-around.
    Linear,
    /// Each of its `pieces` can be as large as a whole expression.
    Backtracking { pieces: usize },
}

impl Engine {
    /// Returns the engine for a schema that has a look-around, and `None` for another.
    pub(crate) fn for_look_around(schema: &Value) -> Option<Result<Self, SchemaError>> {
        let patterns = BTreeSet::from_iter(patterns(schema));
        let looks_around =
            |pattern: &&str| ["(?=", "(?!", "(?<=", "(?<!"].iter().any(|one| pattern.contains(one));
        patterns.iter().any(looks_around).then(|| match patterns.iter().map(|pattern| pattern.len()).sum() {
            text @ ..=MAX_BACKTRACKING_TEXT => Ok(Self::Backtracking { pieces: text.div_ceil(PIECE_TEXT) }),
            text => Err(SchemaError::new(format!(
                "regular expressions of {text} bytes; with a look-around, at most {MAX_BACKTRACKING_TEXT} are taken"
            ))),
        })
    }
}

/// Returns the regular expressions in `value`.
pub(crate) fn patterns(value: &Value) -> Vec<&str> {
    let (mut found, mut left) = (Vec::new(), vec![value]);
    while let Some(value) = left.pop() {
        let by_pattern = value.get("patternProperties").and_then(Value::as_object);
        found.extend(by_pattern.into_iter().flat_map(|map| map.keys().map(String::as_str)));
        found.extend(value.get("pattern").and_then(Value::as_str));
        match value {
            Value::Array(values) => left.extend(values),
            Value::Object(map) => left.extend(map.values()),
            _ => {}
        }
    }
    found
}

/// `limit` is the size of each regular expression, and of its cache, in bytes.
pub(crate) fn compile(
    value: &Value,
    draft: Draft,
    engine: Engine,
    limit: usize,
) -> Result<Validator, SchemaError> {
    let options = jsonschema::options()
        .offline()
        .with_draft(draft)
        .with_content_media_type("application/json", is_json);
    let options = match engine {
        Engine::Linear => {
            options.with_pattern_options(PatternOptions::regex().size_limit(limit).dfa_size_limit(limit))
        }
        Engine::Backtracking { .. } => options.with_pattern_options(
            PatternOptions::fancy_regex()
                .size_limit(limit)
                .dfa_size_limit(limit)
                .backtrack_limit(MAX_BACKTRACKS),
        ),
    };
    options.build(value).map_err(|error| {
        let (place, reason) = (error.instance_path().to_string(), quoted(&error.to_string()));
        // The library says the same of a pattern that is malformed or too large.
        let reason = match error.kind() {
            ValidationErrorKind::Format { format } if format == "regex" => format!(
                "{reason} that is taken here: it must be well formed, have no backreference, and compile to at most \
                 {limit} bytes. A counted repetition such as [^@]{{1,255}} exceeds this limit; use + and maxLength"
            ),
            _ => reason,
        };
        SchemaError::new(if place.is_empty() { reason } else { format!("{place}: {reason}") })
    })
}

/// Replaces the library's check of JSON in a string, which would build a `Value`: see `reserved.rs`.
fn is_json(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::{Checker, Schema};

    fn checker(pattern: &str) -> Checker {
        let schema = Schema::new(&json!({ "pattern": pattern }).to_string());
        schema.unwrap_or_else(|error| panic!("{pattern}: {error}")).checker().unwrap()
    }

    #[test]
    fn a_look_around_is_enforced() {
        for (pattern, right, wrong) in [
            (r"^(?!-0$)-?[0-9]+$", "-12", "-0"),
            (r"^(?!\.)(?!.*\.\.)[\w.]+@[a-z.]+$", "a.b@c.de", "a..b@c.de"),
            (
                r"^(?=.{1,253}$)[a-z](?:[a-z-]{0,61}[a-z])?(?:\.[a-z]{1,63})*$",
                "ab.cd",
                &"abc.".repeat(70)[..279],
            ),
            (r"^P(?=\d|T\d)(\d+D)?(T(?=\d)(\d+H)?)?$", "P1DT2H", "P1DT"),
            (r"(?<!a)b", "cb", "ab"),
        ] {
            let checker = checker(pattern);
            let takes = |text: &str| checker.check(json!(text).to_string().as_bytes()).is_ok();
            assert_eq!([takes(right), takes(wrong)], [true, false], "{pattern}");
        }
    }

    #[test]
    fn backtracking_is_bounded_and_never_counts_as_quick() {
        let evil = checker(r"^(?:(?=a)a|a)*b$");

        let refusal = evil.check(format!("\"{}\"", "a".repeat(100)).as_bytes()).unwrap_err();

        assert!(refusal.to_string().contains("backtracking"), "{refusal}");
        assert!(!evil.is_quick(1));
    }

    #[test]
    fn a_schema_with_a_look_around_has_less_room_for_expressions() {
        let schema =
            |start| Schema::new(&json!({ "pattern": format!("{start}{}", "a".repeat(5000)) }).to_string());

        assert!(schema("b").is_ok());
        assert!(schema("(?=a)").unwrap_err().to_string().contains("4096"));
    }
}
