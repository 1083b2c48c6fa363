//! Reads the `Idempotency-Key` header.

use axum::http::{HeaderMap, HeaderName, Uri};
use narad_broker::IdempotencyKey;

use crate::{ApiError, requests::headers::PREFIX};

pub(crate) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// Returns the key, if the request has one.
pub(crate) fn idempotency_key(
    uri: &Uri,
    request: &HeaderMap,
    body: &[u8],
) -> Result<Option<IdempotencyKey>, ApiError> {
    let mut keys = request.get_all(IDEMPOTENCY_KEY).iter();
    let Some(key) = keys.next() else { return Ok(None) };
    if keys.next().is_some() {
        return Err(ApiError::bad_request("Idempotency-Key: given more than once"));
    }
    let key = std::str::from_utf8(key.as_bytes())
        .map_err(|_| ApiError::bad_request("Idempotency-Key: not UTF-8"))?;
    let mut headers: Vec<_> = request.iter().filter(|(name, _)| name.as_str().starts_with(PREFIX)).collect();
    // In HTTP, only the order of headers with the same name matters. The stable sort preserves it.
    headers.sort_by_key(|(name, _)| name.as_str());
    let headers = headers.into_iter().flat_map(|(name, value)| [name.as_str().as_bytes(), value.as_bytes()]);
    let content = [uri.path().as_bytes(), uri.query().unwrap_or_default().as_bytes(), body];
    Ok(Some(IdempotencyKey::new(key, content.into_iter().chain(headers))?))
}
