//! Finds the one field name that `serde_json::Value` does not read as it is written.
//!
//! `Value` replaces an object with that field by the JSON text in the field's string, and counts the levels of that text
//! from zero. So a document could pass for another one, or nest until the stack overflows.

use memchr::{memchr, memchr2_iter};

const RESERVED: &str = "$serde_json::private::RawValue";

/// Checks a client's JSON text. Call it before any part of the text becomes a `Value`.
///
/// # Errors
/// A field has the reserved name, with or without escapes.
pub fn check_field_names(json: &[u8]) -> Result<(), String> {
    let mut starts = memchr2_iter(b'$', b'\\', json).filter_map(|at| json.get(at.checked_sub(1)?..));
    if starts.any(|start| long_name(start).is_some_and(|name| name == RESERVED)) {
        return Err(format!("the field name \"{RESERVED}\" is reserved"));
    }
    Ok(())
}

/// Returns the field name at the start of `json`, unless it has a quote or is too short to be the reserved one.
fn long_name(json: &[u8]) -> Option<String> {
    let len = memchr(b'"', json.strip_prefix(b"\"")?).filter(|&len| len >= RESERVED.len())?;
    let (name, rest) = json.split_at_checked(len + 2)?;
    rest.trim_ascii_start().starts_with(b":").then(|| serde_json::from_slice(name).ok())?
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn each_spelling_that_the_parser_replaces_is_refused() {
        for letter in RESERVED.chars().chain(['-']) {
            let name = RESERVED.replace(letter, &format!("\\u{:04X}", u32::from(letter)));
            let text = format!("[\"\\\\\", {{\"{name}\"\n : \"1\"}}]");

            assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), json!(["\\", 1]));
            assert!(check_field_names(text.as_bytes()).unwrap_err().contains(RESERVED), "{text}");
        }
    }

    #[test]
    fn the_name_may_stand_in_a_value_or_in_a_longer_name() {
        let quoted = json!({RESERVED: "1"}).to_string();
        let text = json!({"$ref": RESERVED, "text": quoted, format!("{RESERVED}s"): 1}).to_string();

        for len in 0..=text.len() {
            assert_eq!(check_field_names(&text.as_bytes()[..len]), Ok(()));
        }
    }
}
