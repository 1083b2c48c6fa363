//! The JSON form of headers, for tools and front ends:
//! `{"name": "text", "several": ["a", "b"], "raw": {"base64": "/w=="}, "none": null}`.

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_STANDARD};
use serde::{Serialize, Serializer};

use super::{Headers, HeadersRef};

/// The values of one name. A single value is written without an array.
#[derive(Serialize)]
#[serde(untagged)]
enum Values<'a> {
    One(Value<'a>),
    Several(Vec<Value<'a>>),
}

/// One value.
#[derive(Serialize)]
#[serde(untagged)]
enum Value<'a> {
    Null,
    Text(&'a str),
    Raw { base64: String },
}

impl<'a> From<Option<&'a [u8]>> for Value<'a> {
    fn from(value: Option<&'a [u8]>) -> Self {
        let Some(bytes) = value else { return Self::Null };
        let raw = |_| Self::Raw { base64: BASE64_STANDARD.encode(bytes) };
        std::str::from_utf8(bytes).map_or_else(raw, Self::Text)
    }
}

/// Writes an object with a field for each name, sorted. The values of a name keep their order.
impl Serialize for HeadersRef<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut names = BTreeMap::<&str, Vec<Value<'_>>>::new();
        for (name, value) in self.iter() {
            names.entry(name).or_default().push(value.into());
        }
        serializer.collect_map(names.into_iter().map(|(name, mut values)| {
            let only = if values.len() == 1 { values.pop() } else { None };
            (name, only.map_or_else(|| Values::Several(values), Values::One))
        }))
    }
}

/// Writes the same object as [`HeadersRef`] does.
impl Serialize for Headers {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.view().serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ms_02_headers_in_json_say_one_value_several_raw_bytes_and_null() {
        let some = |value: &'static [u8]| Some(value);
        let headers = Headers::new([
            ("several", some(b"b")),
            ("name", some(b"text")),
            ("raw", some(b"\xff")),
            ("none", None),
            ("several", some(b"a")),
            ("several", None),
            ("empty", some(b"")),
        ]);

        let json = serde_json::to_string(&headers.unwrap()).unwrap();

        let expected =
            r#"{"empty":"","name":"text","none":null,"raw":{"base64":"/w=="},"several":["b","a",null]}"#;
        assert_eq!(json, expected);
    }
}
