//! Reads message headers from HTTP request headers and from JSON.

use std::{borrow::Cow, fmt};

use axum::http::{HeaderMap, HeaderName, header::CONTENT_ENCODING};
use narad_broker::{MAX_HEADERS, check_headers};
use narad_core::format::Headers;
use narad_queue::spans;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, Error, MapAccess, SeqAccess, Unexpected, Visitor, value::MapAccessDeserializer},
};

use crate::{ApiError, requests::params::from_base64};

/// `Narad-Header-NAME` becomes the header NAME of the message.
pub(super) const PREFIX: &str = "narad-header-";
const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
/// A longer `traceparent` or `tracestate` is dropped. The standard asks that 512 bytes of `tracestate` be supported.
const MAX_TRACE_BYTES: usize = 512;
const TOO_MANY: &str = "headers: a message has at most 64";

/// Returns the message headers in a request. Their names are in lower case, because HTTP does not preserve case.
///
/// # Errors
/// A name is empty.
pub(crate) fn of_request(request: &HeaderMap) -> Result<Headers, ApiError> {
    let named = request.iter().filter_map(|(name, value)| Some((name.as_str().strip_prefix(PREFIX)?, value)));
    Headers::new(named.map(|(name, value)| (name, Some(value.as_bytes()))))
        .map_err(|_| ApiError::bad_request("Narad-Header-: the name of the header is missing".to_owned()))
}

/// Returns the headers of a single message. Its body is stored as it was sent, so the request's `Content-Encoding`
/// becomes the header `content-encoding`, which tells consumers how to read it.
///
/// # Errors
/// A name is empty.
pub(crate) fn of_single(request: &HeaderMap) -> Result<Headers, ApiError> {
    let own = of_request(request)?;
    let is_coding = |value: &&[u8]| !value.is_empty() && !value.eq_ignore_ascii_case(b"identity");
    let codings = request.get_all(CONTENT_ENCODING).iter().map(|value| value.as_bytes()).filter(is_coding);
    let codings: Vec<_> = codings.map(|value| ("content-encoding", Some(value))).collect();
    if codings.is_empty() || request.contains_key("narad-header-content-encoding") {
        return Ok(own);
    }
    let marked: Vec<_> = own.iter().chain(codings).collect();
    // The mark is left out if it would bring the message above a limit.
    let marked = check_headers(marked.iter().copied()).ok().and_then(|()| Headers::new(marked).ok());
    Ok(marked.unwrap_or(own))
}

/// Returns the trace context of a request, for [`Message::trace`](narad_broker::Message::trace); none if it is malformed.
pub fn trace_of(request: &HeaderMap) -> Headers {
    let Some(parent) = request.get(TRACEPARENT) else { return Headers::default() };
    let is_valid = parent.len() <= MAX_TRACE_BYTES
        && parent.to_str().is_ok_and(|parent| spans::remote(parent, None).is_some());
    if !is_valid {
        return Headers::default();
    }
    let states: Vec<&[u8]> = request.get_all(TRACESTATE).iter().map(|state| state.as_bytes()).collect();
    let state = states.join(&b","[..]);
    let parent = [("traceparent", Some(parent.as_bytes().trim_ascii()))];
    let state = (1..=MAX_TRACE_BYTES).contains(&state.len()).then_some(("tracestate", Some(&*state)));
    Headers::new(parent.into_iter().chain(state)).unwrap_or_default()
}

/// Headers in JSON: `{"name": "text", "several": ["a", "b"], "raw": {"base64": "/w=="}, "none": null}`.
#[derive(Debug, Default)]
pub(crate) struct JsonHeaders(Vec<(String, Vec<Value>)>);

/// A header value in JSON.
#[derive(Debug)]
enum Value {
    Null,
    Text(String),
    Base64(String),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Raw {
    base64: String,
}

impl JsonHeaders {
    /// Returns the headers of the message.
    ///
    /// # Errors
    /// A name is empty, base64 cannot be decoded, or the broker does not accept the headers.
    pub(crate) fn read(self) -> Result<Headers, String> {
        let mut values = Vec::new();
        for (name, of_name) in &self.0 {
            if name.is_empty() {
                return Err("headers: a name is empty".to_owned());
            }
            for value in of_name {
                values.push((
                    name.as_str(),
                    value.bytes().map_err(|error| format!("headers: {name}: {error}"))?,
                ));
            }
        }
        let headers = values.iter().map(|(name, value)| (*name, value.as_deref()));
        check_headers(headers.clone()).map_err(|error| error.to_string())?;
        Headers::new(headers).map_err(|error| error.to_string())
    }
}

impl Value {
    fn bytes(&self) -> Result<Option<Cow<'_, [u8]>>, String> {
        match self {
            Self::Null => Ok(None),
            Self::Text(text) => Ok(Some(Cow::Borrowed(text.as_bytes()))),
            Self::Base64(text) => from_base64(text).map(|bytes| Some(Cow::Owned(bytes))),
        }
    }
}

impl<'de> Deserialize<'de> for JsonHeaders {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Object;

        impl<'de> Visitor<'de> for Object {
            type Value = JsonHeaders;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object with headers")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let (mut headers, mut count) = (Vec::new(), 0);
                while let Some(name) = map.next_key::<String>()? {
                    let values = map.next_value_seed(OneOrSeveral { several: true })?;
                    count += values.len();
                    if count > MAX_HEADERS {
                        return Err(A::Error::custom(TOO_MANY));
                    }
                    // At once, because any number of names could have an empty list.
                    if values.is_empty() {
                        return Err(A::Error::custom(format!("headers: {name}: the list is empty")));
                    }
                    headers.push((name, values));
                }
                Ok(JsonHeaders(headers))
            }
        }

        deserializer.deserialize_map(Object)
    }
}

/// Reads one value, or a list of values if `several` is true. Accepts no more values than a message can have.
struct OneOrSeveral {
    several: bool,
}

impl<'de> DeserializeSeed<'de> for OneOrSeveral {
    type Value = Vec<Value>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for OneOrSeveral {
    type Value = Vec<Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = if self.several { ", or a list of these" } else { "" };
        write!(f, "a text, null, or {{\"base64\": …}}{list}")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(vec![Value::Null])
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(vec![Value::Text(text.to_owned())])
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        let Raw { base64 } = Raw::deserialize(MapAccessDeserializer::new(map))?;
        Ok(vec![Value::Base64(base64)])
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
        if !self.several {
            return Err(A::Error::invalid_type(Unexpected::Seq, &self));
        }
        let mut values = Vec::new();
        while let Some(value) = seq.next_element_seed(Self { several: false })? {
            values.extend(value);
            if values.len() > MAX_HEADERS {
                return Err(A::Error::custom(TOO_MANY));
            }
        }
        Ok(values)
    }
}

impl JsonSchema for JsonHeaders {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Headers".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let value = json_schema!({"oneOf": [
            {"type": ["string", "null"]},
            {"type": "object", "properties": {"base64": {"type": "string"}}, "required": ["base64"], "additionalProperties": false},
        ]});
        json_schema!({
            "type": "object",
            "additionalProperties": {"oneOf": [value, {"type": "array", "items": value, "minItems": 1}]},
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(json: &str) -> Result<Headers, String> {
        serde_json::from_str::<JsonHeaders>(json).map_err(|error| error.to_string())?.read()
    }

    #[test]
    fn headers_in_json_keep_order_repeated_names_raw_bytes_and_null() {
        let headers = read(r#"{"b":["1","2"],"A":{"base64":"/w=="},"none":null,"b":""}"#).unwrap();
        let expected: [(&str, Option<&[u8]>); 5] =
            [("b", Some(b"1")), ("b", Some(b"2")), ("A", Some(b"\xff")), ("none", None), ("b", Some(b""))];
        assert!(headers.iter().eq(expected), "{headers:?}");
    }

    #[test]
    fn what_is_wrong_with_a_header_is_named() {
        for (json, says) in [
            (r#"{"a":[]}"#, "headers: a: the list is empty"),
            (r#"{"":"x"}"#, "a name is empty"),
            (r#"{"a":{"base64":"?"}}"#, "headers: a: "),
            (r#"{"a":1}"#, "expected a text, null"),
            (r#"{"a":{"base64":"","more":1}}"#, "more"),
            (r#"{"a":[["b"]]}"#, "expected a text, null"),
            ("[]", "an object with headers"),
        ] {
            let error = read(json).unwrap_err();
            assert!(error.contains(says), "{json}: {error}");
        }
    }
}
