//! Converts errors to HTTP responses. This is the only place that maps broker errors to statuses.

use axum::{
    Json,
    http::{HeaderValue, Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use narad_broker::{BrokerError, ErrorKind, Session, front_end::NoMemory, internal::ApplyError};
use schemars::JsonSchema;
use serde::Serialize;

/// How much of each end of a long error a client gets, in bytes.
const END_BYTES: usize = 4 << 10;

/// An error, as the client sees it.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Error")]
pub(crate) struct ErrorObject {
    /// What went wrong, and what it concerns.
    error: String,
    /// Only if `expected_offset` was wrong: the offset that the first message would have got.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_offset: Option<u64>,
}

/// An error response: `{"error": "<what and which>"}`.
#[derive(Debug)]
pub struct ApiError {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
    /// The seconds in the `Retry-After` header.
    pub(crate) retry_after: Option<u32>,
    /// True if the connection must be closed after this answer.
    pub(crate) close: bool,
    next_offset: Option<u64>,
    /// The name of the right or the limit of this front end that refuses the request. The session logs the broker's.
    refusal: Option<&'static str>,
}

/// A response extension with the name and the cause of such a refusal. The code that makes it does not know the caller.
#[derive(Clone)]
struct Refused(&'static str, String);

/// Returns `response`, and logs it if it is a [refusal](ApiError::refused_by).
pub(crate) fn logged(response: impl IntoResponse, session: &Session) -> Response {
    let mut response = response.into_response();
    if !response.status().is_success()
        && let Some(Refused(refusal, cause)) = response.extensions_mut().remove::<Refused>()
    {
        session.log_refusal(refusal, cause);
    }
    response
}

impl ApiError {
    /// Returns the status of the response.
    pub fn status(&self) -> StatusCode {
        self.status
    }

    /// Returns what went wrong.
    pub fn message(&self) -> &str {
        &self.message
    }

    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self {
            status,
            message: message.into(),
            retry_after: None,
            close: false,
            next_offset: None,
            refusal: None,
        }
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    pub(crate) fn retry_after(self, seconds: u32) -> Self {
        Self { retry_after: Some(seconds), ..self }
    }

    /// Says that the right or the limit of this name refuses the request. The message must have no secret.
    pub(crate) fn refused_by(self, refusal: &'static str) -> Self {
        Self { refusal: Some(refusal), ..self }
    }

    pub(crate) fn closing(self) -> Self {
        Self { close: true, ..self }
    }
}

impl From<BrokerError> for ApiError {
    fn from(error: BrokerError) -> Self {
        let kind = error.kind();
        if kind == ErrorKind::Failed {
            tracing::error!(%error, "a request failed");
        }
        let retry_after = error.retry_after().map(|after| u32::try_from(after.as_secs()).unwrap_or(u32::MAX));
        // A client that kept the connection for its next try would still take it from others.
        let close = matches!(error, BrokerError::TooManyInFlight { .. });
        let next_offset =
            if let BrokerError::WrongOffset { next, .. } = error { Some(next.get()) } else { None };
        Self {
            status: status_of(kind),
            message: error.to_string(),
            retry_after,
            close,
            next_offset,
            refusal: None,
        }
    }
}

impl From<ApplyError> for ApiError {
    fn from(ApplyError { message, cause }: ApplyError) -> Self {
        match cause {
            Some(cause) => Self { message, ..Self::from(*cause) },
            None => Self::bad_request(message),
        }
    }
}

impl From<NoMemory> for ApiError {
    fn from(error: NoMemory) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()).retry_after(1)
    }
}

fn status_of(kind: ErrorKind) -> StatusCode {
    match kind {
        ErrorKind::Invalid => StatusCode::BAD_REQUEST,
        ErrorKind::Forbidden => StatusCode::FORBIDDEN,
        ErrorKind::NotFound => StatusCode::NOT_FOUND,
        ErrorKind::Conflict => StatusCode::CONFLICT,
        ErrorKind::Mismatch => StatusCode::UNPROCESSABLE_ENTITY,
        ErrorKind::Gone => StatusCode::GONE,
        ErrorKind::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        ErrorKind::TooMany => StatusCode::TOO_MANY_REQUESTS,
        ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        ErrorKind::Failed => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let refused = self.refusal.map(|refusal| Refused(refusal, self.message.clone()));
        let body = ErrorObject { error: shortened(self.message), next_offset: self.next_offset };
        let mut response = (self.status, Json(body)).into_response();
        if let Some(seconds) = self.retry_after {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        if let Some(refused) = refused {
            response.extensions_mut().insert(refused);
        }
        if self.close {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// Leaves out the middle of a long error. It can quote megabytes of a request, which escapes make larger still.
pub fn shortened(message: String) -> String {
    if message.len() <= 2 * END_BYTES {
        return message;
    }
    let (start, _) = message.split_at(message.floor_char_boundary(END_BYTES));
    let (_, end) = message.split_at(message.floor_char_boundary(message.len() - END_BYTES));
    format!("{start}…{end}")
}

/// Answers 404 for a path that has no route.
pub(crate) async fn not_found(uri: Uri) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, format!("there is no {}", uri.path()))
}

/// Answers 405 for a method that the route does not support.
pub(crate) async fn method_not_allowed(method: Method, uri: Uri) -> ApiError {
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, format!("{} does not take {method}", uri.path()))
}

/// Answers 405 on the consume route for every method except GET, including HEAD.
pub(crate) async fn get_alone(method: Method, uri: Uri) -> Response {
    let mut response = method_not_allowed(method, uri).await.into_response();
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET"));
    response
}

#[cfg(test)]
mod tests {
    use narad_core::Error;
    use narad_queue::leases::QueueError;
    use rustix::io::Errno;

    use super::*;

    fn answer(error: impl Into<BrokerError>) -> (u16, Option<u32>) {
        let error = ApiError::from(error.into());
        (error.status.as_u16(), error.retry_after)
    }

    #[test]
    fn what_passes_is_503_with_a_time_to_retry_wherever_it_comes_from() {
        let failed = |errno: Errno| Error::io("open", "/data/00000000000000000000.log", errno.into());
        let cases = [(Errno::MFILE, Some(1)), (Errno::NFILE, Some(1)), (Errno::NOSPC, Some(5))];
        for (errno, retry) in cases {
            assert_eq!(answer(failed(errno)), (503, retry), "{errno:?}");
            assert_eq!(answer(QueueError::Storage(failed(errno))), (503, retry), "{errno:?} of a queue");
        }
        assert_eq!(answer(BrokerError::Journal(failed(Errno::MFILE))), (503, Some(1)));
        let poisoned = Error::Poisoned { source: std::sync::Arc::new(failed(Errno::MFILE)) };
        assert_eq!(answer(poisoned), (503, Some(1)));
        assert_eq!(answer(failed(Errno::IO)), (500, None), "a disk that fails does not pass");
        assert_eq!(answer(BrokerError::Journal(failed(Errno::IO))), (500, None));
    }
}
