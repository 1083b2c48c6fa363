//! Counts a large response against its caller's memory until it is sent. A client may leave it unread.

use axum::{
    body::{Body, HttpBody, to_bytes},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use narad_broker::{Session, front_end::Memory};

use crate::ApiError;

/// Returns the size of a response, if it is known and counts.
pub(crate) fn large_size(response: &Response) -> Option<usize> {
    let size = usize::try_from(response.body().size_hint().exact()?).ok()?;
    (size > Memory::FREE).then_some(size)
}

/// Counts a response of `size` bytes. If it `may_be_refused` and finds no memory, returns 503 instead.
pub(crate) async fn count(
    response: Response,
    size: usize,
    session: &Session,
    may_be_refused: bool,
) -> Response {
    if may_be_refused && let Err(error) = session.check_response(size) {
        return ApiError::from(error).into_response();
    }
    let (head, body) = response.into_parts();
    match to_bytes(body, size).await {
        Ok(body) => Response::from_parts(head, Body::from(session.count_response(body.into()))),
        Err(error) => ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
