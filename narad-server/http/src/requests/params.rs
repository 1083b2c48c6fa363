//! Reads the parameters of the query, the names in the path, and strict JSON bodies.
//!
//! A parameter must be well formed and may be given only once.

use std::{borrow::Cow, time::Duration};

use axum::{
    extract::{FromRequestParts, Path},
    http::request::Parts,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use narad_broker::front_end::check_json;
use narad_core::{
    format::Offset,
    identity::PartitionId,
    internal::{text, time},
    units::{duration, duration::shown},
};
use narad_meta::UpTo;
use percent_encoding::percent_decode_str;
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, Error},
};

use crate::ApiError;

/// A partition number or a version number.
pub(crate) type Ordinal = UpTo<{ u32::MAX as u64 }>;

/// An offset in a body.
pub(crate) type GivenOffset = UpTo<{ i64::MAX as u64 }>;

pub(crate) fn offset_of(given: GivenOffset) -> Offset {
    Offset::new(given.into()).unwrap_or(Offset::MAX)
}

/// The decoded name of a topic, user or directory in the path. It need not exist.
pub(crate) struct NamePath(pub(crate) String);

impl NamePath {
    /// Decodes a segment of a path; `None` if it is not UTF-8.
    pub(crate) fn decode(segment: &str) -> Option<Self> {
        Some(Self(percent_decode_str(segment).decode_utf8().ok()?.into_owned()))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for NamePath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        match Path::<String>::from_request_parts(parts, state).await {
            Ok(Path(name)) => Ok(Self(name)),
            Err(_) => Err(ApiError::bad_request("the name in the path is not UTF-8")),
        }
    }
}

/// The two names in the path, decoded.
pub(crate) struct PairPath(pub(crate) String, pub(crate) String);

impl<S: Send + Sync> FromRequestParts<S> for PairPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        match Path::<(String, String)>::from_request_parts(parts, state).await {
            Ok(Path((parent, child))) => Ok(Self(parent, child)),
            Err(_) => Err(ApiError::bad_request("a name in the path is not UTF-8")),
        }
    }
}

/// The parameters of the query, as they were sent.
pub(crate) struct Query(Vec<Pair>);

struct Pair {
    name: Vec<u8>,
    /// `None` if it is malformed. That is an error only when a handler reads it.
    value: Option<Vec<u8>>,
}

impl<S: Send + Sync> FromRequestParts<S> for Query {
    type Rejection = std::convert::Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Self::Rejection> {
        Ok(Self::parse(parts.uri.query().unwrap_or_default()))
    }
}

impl Query {
    pub(crate) fn parse(query: &str) -> Self {
        let decoded =
            |(name, value)| Pair { name: decode(name).unwrap_or_else(|| name.into()), value: decode(value) };
        let pairs = query.split('&').filter(|pair| !pair.is_empty());
        Self(pairs.map(|pair| pair.split_once('=').unwrap_or((pair, ""))).map(decoded).collect())
    }

    /// Returns the parameter names. A malformed name is returned undecoded.
    pub(crate) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(|pair| &*pair.name)
    }

    /// Returns the bytes of the parameter `name`.
    pub(crate) fn bytes(&self, name: &'static str) -> Result<Option<&[u8]>, ApiError> {
        let mut values = self.0.iter().filter(|pair| pair.name == name.as_bytes());
        let Some(pair) = values.next() else { return Ok(None) };
        if values.next().is_some() {
            return Err(ApiError::bad_request(format!("{name}: given more than once")));
        }
        match &pair.value {
            Some(value) => Ok(Some(value)),
            None => Err(ApiError::bad_request(format!("{name}: malformed percent encoding"))),
        }
    }

    /// Returns the text of the parameter `name`.
    pub(crate) fn text(&self, name: &'static str) -> Result<Option<&str>, ApiError> {
        let text = self.bytes(name)?.map(std::str::from_utf8).transpose();
        text.map_err(|_| ApiError::bad_request(format!("{name}: not UTF-8")))
    }

    /// Returns the number in the parameter `name`. It may have only digits, and be at most `limit`.
    pub(crate) fn number(&self, name: &'static str, limit: u64) -> Result<Option<u64>, ApiError> {
        self.number_from(name, 0, limit)
    }

    /// Like [`number`](Self::number), but the number must also be at least `least`.
    pub(crate) fn number_from(
        &self,
        name: &'static str,
        least: u64,
        limit: u64,
    ) -> Result<Option<u64>, ApiError> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        match text.parse() {
            Ok(number) if digits && (least..=limit).contains(&number) => Ok(Some(number)),
            _ => Err(ApiError::bad_request(format!(
                "{name}: \"{text}\" is not a number from {least} to {limit}"
            ))),
        }
    }

    /// Returns the duration in the parameter `name`. It must be at least `least` and at most `most`.
    pub(crate) fn duration(
        &self,
        name: &'static str,
        least: Duration,
        most: Duration,
    ) -> Result<Option<Duration>, ApiError> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        match duration::parse(text) {
            Ok(given) if (least..=most).contains(&given) => Ok(Some(given)),
            Ok(_) => {
                let [least, most] = [least, most].map(|bound| shown(bound.as_millis() as u64));
                Err(ApiError::bad_request(format!("{name}: \"{text}\" is not between {least} and {most}")))
            }
            Err(error) => Err(ApiError::bad_request(format!("{name}: \"{text}\": {error}"))),
        }
    }

    /// Returns the time in the parameter `name`, in Unix milliseconds.
    pub(crate) fn unix_ms(&self, name: &'static str) -> Result<Option<i64>, ApiError> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        time::parse(text).map(Some).map_err(|error| ApiError::bad_request(format!("{name}: {error}")))
    }

    /// Returns a parameter that is `true` or `false`, and false if it is absent.
    pub(crate) fn is_true(&self, name: &'static str) -> Result<bool, ApiError> {
        match self.text(name)? {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(other) => {
                Err(ApiError::bad_request(format!("{name}: \"{other}\" is neither true nor false")))
            }
        }
    }

    /// Returns the partition that the query names.
    pub(crate) fn partition(&self) -> Result<Option<PartitionId>, ApiError> {
        let number = self.number("partition", u64::from(u32::MAX))?;
        Ok(number.and_then(|number| u32::try_from(number).ok()).map(PartitionId))
    }
}

/// Decodes form encoding: `+` is a space, `%41` is `A`. `None` for a `%` without two hexadecimal digits.
fn decode(text: &str) -> Option<Vec<u8>> {
    if !text.bytes().any(|byte| matches!(byte, b'+' | b'%')) {
        return Some(text.into());
    }
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    text.split('%').skip(1).all(is_escape).then(|| percent_decode_str(&text.replace('+', " ")).collect())
}

/// Parses a JSON body, also one with a byte order mark or in UTF-16. `T` must refuse unknown fields.
pub(crate) fn json_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    checked_object(utf8_body(body)?.as_bytes())
}

fn checked_object<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    check_json(body).map_err(|error| ApiError::bad_request(format!("body: {error}")).refused_by("size"))?;
    json_object(body)
}

/// Returns a JSON body as UTF-8 without a byte order mark.
pub(crate) fn utf8_body(body: &[u8]) -> Result<Cow<'_, str>, ApiError> {
    if let [0x1F, 0x8B, ..] | [0x28, 0xB5, 0x2F, 0xFD, ..] = body {
        return Err(ApiError::bad_request("body: compressed; only a batch with Content-Encoding may be"));
    }
    text::decode(body).map_err(|error| ApiError::bad_request(format!("body: {error}")))
}

/// Like [`json_body`], for the result of [`utf8_body`]. `T` may borrow from it, and must contain no `Value`.
pub(crate) fn json_object<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, ApiError> {
    if body.is_empty() {
        return Err(ApiError::bad_request("body: empty; a JSON object is expected"));
    }
    if !is_object(body) {
        return Err(ApiError::bad_request("body: a JSON object is expected"));
    }
    strict(body).map_err(|error| ApiError::bad_request(format!("body: {error}")))
}

/// Parses a JSON body that may be missing. `T` must refuse unknown fields.
pub(crate) fn optional_json_body<T: DeserializeOwned + Default>(body: &[u8]) -> Result<T, ApiError> {
    let body = utf8_body(body)?;
    if body.trim_ascii().is_empty() { Ok(T::default()) } else { checked_object(body.as_bytes()) }
}

/// Decodes base64. Line breaks are skipped, because the command `base64` wraps its output.
pub(crate) fn from_base64(text: &str) -> Result<Vec<u8>, String> {
    let unwrapped = |_| STANDARD.decode(text.split_ascii_whitespace().collect::<String>());
    let decoded = STANDARD.decode(text).or_else(unwrapped);
    decoded.map_err(|error| format!("not base64 with padding and the standard alphabet: {error}"))
}

/// Parses JSON text. `T` must refuse unknown fields. The error says what is wrong, and in which field.
pub(crate) fn strict<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, String> {
    serde_json::from_slice(json).map_err(|error| {
        // Tracking the field's path costs more than parsing, so do it only after an error.
        let again = serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_slice(json));
        match again.map(|_: T| ()) {
            Err(located) if error.is_data() && located.path().iter().len() > 0 => {
                format!("{}: {error}", located.path())
            }
            _ => error.to_string(),
        }
    })
}

/// Reads a field that has the attribute `flatten`. Without this, an error does not say which field in it is wrong.
///
/// `deny_unknown_fields` on the outer struct works only while the inner struct has no `flatten` itself.
pub(crate) fn flattened<'de, T: Deserialize<'de>, D: Deserializer<'de>>(fields: D) -> Result<T, D::Error> {
    serde_path_to_error::deserialize(fields).map_err(D::Error::custom)
}

/// Returns true if the text is a JSON object, assuming that it is valid JSON. Without this check, serde would also fill
/// a struct from an array, by position.
pub(crate) fn is_object(json: &[u8]) -> bool {
    json.trim_ascii_start().first() == Some(&b'{')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_decoded() {
        let query = Query::parse("key=a+b%2B%ff&&x=%zz&partition=2&empty=");
        assert_eq!(query.bytes("key").ok().flatten(), Some(&b"a b+\xff"[..]));
        assert!(query.text("key").is_err());
        assert_eq!(query.partition().ok().flatten(), Some(PartitionId(2)));
        assert_eq!(query.text("empty").ok().flatten(), Some(""));
        assert!(query.bytes("x").is_err());
        assert!(query.bytes("absent").is_ok_and(|value| value.is_none()));
    }

    #[test]
    fn repeated_and_malformed_parameters_are_refused() {
        for query in
            ["n=1&n=1", "n=", "n", "n=-1", "n=%2B1", "n=1.0", "n=11", "n=99999999999999999999", "n=%"]
        {
            assert!(Query::parse(query).number("n", 10).is_err(), "{query}");
        }
        assert_eq!(Query::parse("n=010").number("n", 10).ok().flatten(), Some(10));
    }
}
