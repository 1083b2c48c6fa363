//! Refuses requests that hyper accepts, although RFC 9112 says that a server must not.

use axum::http::{Request, StatusCode, Version, header};

use crate::ApiError;

/// Checks the headers `Host` and `Transfer-Encoding`.
///
/// # Errors
/// 400 unless there is one `Host`; HTTP/1.0 needs none. 501 for a transfer coding other than `chunked`: hyper removes
/// only that one, so the others would become part of the message.
pub(super) fn check<B>(request: &Request<B>) -> Result<(), ApiError> {
    let headers = request.headers();
    match (headers.get_all(header::HOST).iter().count(), request.version()) {
        (1, _) | (0, Version::HTTP_10) => {}
        _ => return Err(ApiError::bad_request("a request needs exactly one header Host").closing()),
    }
    let lines = headers.get_all(header::TRANSFER_ENCODING).iter();
    let codings = lines.flat_map(|line| line.as_bytes().split(|&byte| byte == b','));
    // hyper has checked that the last one is `chunked`.
    if codings.filter(|coding| !coding.trim_ascii().is_empty()).count() > 1 {
        let message = "Transfer-Encoding: only chunked is supported";
        return Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, message).closing());
    }
    Ok(())
}
