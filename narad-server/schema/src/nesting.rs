//! Measures how deep JSON text nests before anything recurses into it, and parses it if that is within a limit.

use serde::Deserialize;
use serde_json::Value;

use crate::check_field_names;

/// Returns the maximum nesting depth of objects and arrays in `json`. For invalid JSON, the result is at least the
/// depth of its valid prefix.
pub(super) fn depth(json: &[u8]) -> usize {
    let (mut depth, mut deepest, mut in_string, mut escaped) = (0usize, 0usize, false, false);
    for &byte in json {
        if in_string {
            match byte {
                _ if escaped => escaped = false,
                b'\\' => escaped = true,
                b'"' => in_string = false,
                _ => {}
            }
            continue;
        }
        match byte {
            b'"' => in_string = true,
            b'{' | b'[' => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

/// Parses `json`. Returns the value and how deep it nests.
///
/// # Errors
/// It nests deeper than `limit`, has a reserved field name, or is not JSON.
pub(super) fn parse(json: &[u8], limit: usize) -> Result<(Value, usize), String> {
    if let [0xEF, 0xBB, 0xBF, ..] | [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] = json {
        return Err(
            "it is not JSON: it begins with a byte order mark (BOM); send UTF-8 without one".to_owned()
        );
    }
    check_field_names(json)?;
    let depth = depth(json);
    if depth > limit {
        return Err(format!("it nests {depth} levels deep; at most {limit} are taken"));
    }
    let mut parser = serde_json::Deserializer::from_slice(json);
    // The limit above replaces the parser's own, which is lower.
    parser.disable_recursion_limit();
    let value = Value::deserialize(&mut parser).and_then(|value| parser.end().map(|()| value));
    value.map(|value| (value, depth)).map_err(|error| format!("it is not JSON: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_in_strings_do_not_nest() {
        for (json, levels) in [
            ("1", 0),
            ("[]", 1),
            (r#"{"a":[{"b":1}],"c":[]}"#, 3),
            (r#"["[[[[", "\"[[", "\\", {}]"#, 2),
            ("]]][[", 2),
        ] {
            assert_eq!(depth(json.as_bytes()), levels, "{json}");
        }
    }

    #[test]
    fn the_limit_is_a_level_and_not_the_parsers() {
        let nested = |levels: usize| [vec![b'['; levels], vec![b']'; levels]].concat();
        assert!(parse(&nested(256), 256).is_ok());
        assert!(parse(&nested(257), 256).unwrap_err().contains("257"));
        assert!(parse(&vec![b'['; 1 << 20], 256).is_err());
        for text in ["", "{", "1 2", "\u{feff}1", "NaN", "\"\\ud800\""] {
            assert!(parse(text.as_bytes(), 256).unwrap_err().contains("not JSON"), "{text}");
        }
        assert!(parse(b"\"\xff\"", 256).is_err());
        assert!(parse("\u{feff}1".as_bytes(), 256).unwrap_err().contains("byte order mark"));
    }
}
