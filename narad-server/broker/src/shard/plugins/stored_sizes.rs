//! Keeps topics usable whose stored plugin settings have a size such as `"500.000"`.
//!
//! New settings with such a size are refused. Earlier releases accepted it, and dropped the digits behind the point.

use serde_json::Value;

/// Builds a plugin from stored settings. If that fails, tries again with sizes as earlier releases read them.
pub(crate) fn build<T, E>(stored: &Value, build: impl Fn(&Value) -> Result<T, E>) -> Result<T, E> {
    build(stored).or_else(|error| {
        let mut whole = stored.clone();
        drop_fractions(&mut whole);
        if whole == *stored { Err(error) } else { build(&whole).map_err(|_| error) }
    })
}

fn drop_fractions(value: &mut Value) {
    match value {
        Value::String(text) => {
            let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
            if let Some((whole, fraction)) = text.trim_end_matches(['B', ' ']).split_once('.')
                && is_digits(whole)
                && is_digits(fraction)
            {
                text.truncate(whole.len());
            }
        }
        Value::Array(values) => values.iter_mut().for_each(drop_fractions),
        Value::Object(fields) => fields.values_mut().for_each(drop_fractions),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use narad_core::units::size;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_stored_size_keeps_the_value_that_it_had() {
        let read = |max: &str| {
            build(&json!({"of": [{"max": max}]}), |spec| size::parse(spec["of"][0]["max"].as_str().unwrap()))
        };
        assert_eq!(["500.000", "1024.5 B", "1.5KiB"].map(read), [Ok(500), Ok(1024), Ok(1536)]);
        assert!(read("much").is_err());
    }
}
