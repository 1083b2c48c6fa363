//! Parses JSON text that nests within a limit.

use std::fmt;

use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};

/// Returns each byte of `json`, and true for those that are no part of a string.
fn outside_strings(json: &[u8]) -> impl Iterator<Item = (u8, bool)> {
    json.iter().scan((false, false), |(in_string, escaped), &byte| {
        let is_outside = !*in_string && byte != b'"';
        *in_string ^= byte == b'"' && !*escaped;
        *escaped = *in_string && byte == b'\\' && !*escaped;
        Some((byte, is_outside))
    })
}

/// Returns `json` without the white space between its tokens.
pub(super) fn without_spaces(json: &str) -> String {
    let kept = outside_strings(json.as_bytes())
        .filter(|(byte, is_outside)| !(*is_outside && byte.is_ascii_whitespace()));
    String::from_utf8_lossy(&Vec::from_iter(kept.map(|(byte, _)| byte))).into_owned()
}

/// Returns the maximum nesting depth of objects and arrays in `json`. For invalid JSON, the result is at least the
/// depth of its valid prefix.
fn depth(json: &[u8]) -> usize {
    let (mut depth, mut deepest) = (0usize, 0usize);
    for byte in outside_strings(json) {
        match byte {
            (b'{' | b'[', true) => depth += 1,
            (b'}' | b']', true) => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

/// Parses `json`. Returns the value and how deep it nests.
///
/// # Errors
/// It nests deeper than `limit`, or is not JSON.
pub(super) fn parse(json: &[u8], limit: usize) -> Result<(Value, usize), String> {
    if let [0xEF, 0xBB, 0xBF, ..] | [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] = json {
        return Err(
            "it is not JSON: it begins with a byte order mark (BOM); send UTF-8 without one".to_owned()
        );
    }
    let mut parser = serde_json::Deserializer::from_slice(json);
    // `limit` replaces the parser's own, which is lower.
    parser.disable_recursion_limit();
    let parsed = Within(limit).deserialize(&mut parser).and_then(|parsed| parser.end().map(|()| parsed));
    parsed.map_err(|error| match depth(json) {
        depth if depth > limit => format!("it nests {depth} levels deep; at most {limit} are taken"),
        _ => format!("it is not JSON: {error}"),
    })
}

/// Reads a value with at most so many levels, and counts them. It takes the name in `reserved.rs` as a plain field.
#[derive(Clone, Copy)]
struct Within(usize);

impl Within {
    fn inside<E: Error>(self) -> Result<Self, E> {
        self.0.checked_sub(1).map(Self).ok_or_else(|| E::custom("too deep"))
    }
}

impl<'de> DeserializeSeed<'de> for Within {
    type Value = (Value, usize);

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Self::Value, D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Within {
    type Value = (Value, usize);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let (inside, mut map, mut deepest) = (self.inside()?, Map::new(), 0);
        while let Some(name) = fields.next_key()? {
            let (value, levels) = fields.next_value_seed(inside)?;
            map.insert(name, value);
            deepest = levels.max(deepest);
        }
        // If any crate of the program turns on serde_json's `arbitrary_precision`, some numbers arrive as maps.
        if map.contains_key("$serde_json::private::Number")
            && let Ok(number) = Number::deserialize(&map)
        {
            return Ok((number.into(), 0));
        }
        Ok((Value::Object(map), deepest + 1))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let (inside, mut list, mut deepest) = (self.inside()?, Vec::new(), 0);
        while let Some((value, levels)) = items.next_element_seed(inside)? {
            list.push(value);
            deepest = levels.max(deepest);
        }
        Ok((Value::Array(list), deepest + 1))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Self::Value, E> {
        Ok((value.into(), 0))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Self::Value, E> {
        Ok((value.into(), 0))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Self::Value, E> {
        Ok((value.into(), 0))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Self::Value, E> {
        Ok((value.into(), 0))
    }

    fn visit_str<E>(self, value: &str) -> Result<Self::Value, E> {
        Ok((value.into(), 0))
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok((Value::Null, 0))
    }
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
    fn values_and_levels_are_those_of_the_text() {
        for text in [
            "null",
            r#"[true, -1, 18446744073709551615, 18446744073709551616, 1.0, -0, 1e-300, "\u00e9\n"]"#,
            r#"{"a": [[{}], 1], "b": [], "\u0062": "the last one counts"}"#,
        ] {
            let expected = (serde_json::from_str(text).unwrap(), depth(text.as_bytes()));
            assert_eq!(parse(text.as_bytes(), 4), Ok(expected));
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
