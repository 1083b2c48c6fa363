//! Chooses between the two forms of a batch, JSON and binary. `docs/reference/api/binary.md` describes the second.

use std::convert::Infallible;

use axum::{
    extract::FromRequestParts,
    http::{HeaderMap, HeaderValue, header, request::Parts},
};

/// The media type of the binary form.
pub(crate) const BINARY: &str = "application/vnd.narad.batch";
/// The length that stands for a null payload or a null header value.
pub(crate) const NULL: u32 = u32::MAX;

/// The bits that say which fields a binary message has.
pub(crate) mod flags {
    pub(crate) const KEY: u8 = 1;
    pub(crate) const HEADERS: u8 = 2;
    pub(crate) const PARTITION: u8 = 4;
    pub(crate) const DELIVER_AFTER: u8 = 8;
    pub(crate) const DELIVER_AT: u8 = 16;
}

/// How a body holds several messages. As an extractor, it is the form that the client accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Json,
    Binary,
}

impl Form {
    /// Returns the form of the request's body. Any other `Content-Type` means JSON, because curl sends a wrong one.
    pub(crate) fn sent(request: &HeaderMap) -> Self {
        Self::binary_if(request.get(header::CONTENT_TYPE).is_some_and(|value| names_binary(value.as_bytes())))
    }

    /// Returns the form for a list in the response. A wildcard in `Accept` means JSON.
    pub(crate) fn accepted(request: &HeaderMap) -> Self {
        let lines = request.get_all(header::ACCEPT).iter();
        Self::binary_if(lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).any(names_binary))
    }

    pub(crate) fn content_type(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Self::Json => "application/json",
            Self::Binary => BINARY,
        })
    }

    fn binary_if(is_binary: bool) -> Self {
        if is_binary { Self::Binary } else { Self::Json }
    }
}

/// Returns true for the binary media type, unless it has the weight 0, which declines it.
fn names_binary(media_type: &[u8]) -> bool {
    let declines = |parameter: &[u8]| match parameter {
        [b'q' | b'Q', b'=', weight @ ..] => weight.iter().all(|digit| matches!(digit, b'0' | b'.')),
        _ => false,
    };
    let mut parts = media_type.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
    parts.next().is_some_and(|name| name.eq_ignore_ascii_case(BINARY.as_bytes())) && !parts.any(declines)
}

impl<S: Send + Sync> FromRequestParts<S> for Form {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::accepted(&parts.headers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_that_names_the_binary_form_gets_it() {
        for (accept, expected) in [
            ("application/vnd.narad.batch", Form::Binary),
            ("application/json;q=0.5 , Application/VND.narad.batch ; q=0.9", Form::Binary),
            ("application/vnd.narad.batch; q=0.0, application/json", Form::Json),
            ("application/vnd.narad.batch2", Form::Json),
            ("application/*", Form::Json),
            ("*/*", Form::Json),
        ] {
            let request = HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static(accept))]);

            assert_eq!(Form::accepted(&request), expected, "{accept}");
        }
    }
}
