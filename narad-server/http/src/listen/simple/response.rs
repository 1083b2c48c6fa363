//! Writes simple responses: those whose body is ready in one piece, without headers such as `Connection`.

use std::{
    io,
    time::{SystemTime, UNIX_EPOCH},
};

use axum::{
    body::Body,
    http::{HeaderName, StatusCode, header},
    response::Response,
};
use bytes::{Buf, Bytes};
use futures_util::{FutureExt, StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::{body::Body as _, ext::ReasonPhrase};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use crate::listen::timed_io::JOINED;

/// Takes the body out of a response that is simple. Any other response still yields the same bytes afterwards.
pub(crate) fn take_body(response: &mut Response) -> Option<Bytes> {
    let length = length_of(response)?;
    if length == 0 {
        return Some(Bytes::new());
    }
    // Nothing is taken from a body that is not ready, or has ended.
    let first = match response.body_mut().frame().now_or_never()?? {
        Ok(frame) if frame.data_ref().is_some_and(|data| data.len() as u64 == length) => {
            return frame.into_data().ok();
        }
        first => first,
    };
    // Puts the first piece back.
    let rest = BodyStream::new(std::mem::take(response.body_mut()));
    *response.body_mut() = Body::new(StreamBody::new(stream::iter([first]).chain(rest)));
    response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    None
}

/// Returns the length of the body if it is known, and the head is simple.
fn length_of(response: &Response) -> Option<u64> {
    let length = response.body().size_hint().exact()?;
    let has_usual_status = match response.status() {
        StatusCode::NO_CONTENT => length == 0,
        StatusCode::NOT_MODIFIED => false,
        status => !status.is_informational(),
    };
    let is_for_hyper = |name: &HeaderName| {
        matches!(*name, header::CONNECTION | header::DATE | header::TRAILER | header::TRANSFER_ENCODING)
    };
    let has_own_reason = response.extensions().get::<ReasonPhrase>().is_some();
    (has_usual_status && !has_own_reason && !response.headers().keys().any(is_for_hyper)).then_some(length)
}

/// What a connection keeps between its responses.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    buffer: Vec<u8>,
    /// The text of the header `date`, and its Unix time in seconds.
    date: Option<(String, u64)>,
}

impl Writer {
    /// Encodes a response for which [`take_body`] has returned `body`. Gives a large body back, so as not to copy it.
    pub(crate) fn encode(&mut self, head: &Response, body: Bytes) -> Bytes {
        self.encode_head(head, body.len());
        if body.len() > JOINED {
            return body;
        }
        self.buffer.extend_from_slice(&body);
        Bytes::new()
    }

    /// Writes the encoded response, and the body that [`encode`](Self::encode) gave back. Does not flush.
    pub(crate) async fn write(&self, stream: &mut (impl AsyncWrite + Unpin), body: &[u8]) -> io::Result<()> {
        if body.is_empty() {
            return stream.write_all(&self.buffer).await;
        }
        stream.write_all_buf(&mut self.buffer.as_slice().chain(body)).await
    }

    fn encode_head(&mut self, head: &Response, length: usize) {
        let now = SystemTime::now().max(UNIX_EPOCH);
        let second = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        self.date.take_if(|(_, of)| *of != second);
        let (date, _) = self.date.get_or_insert_with(|| (httpdate::fmt_http_date(now), second));

        self.buffer.clear();
        let mut put = |parts: &[&[u8]]| parts.iter().for_each(|part| self.buffer.extend_from_slice(part));
        let status = head.status();
        let reason = status.canonical_reason().unwrap_or("<none>");
        put(&[b"HTTP/1.1 ", status.as_str().as_bytes(), b" ", reason.as_bytes()]);
        for (name, value) in head.headers().iter().filter(|(name, _)| *name != header::CONTENT_LENGTH) {
            put(&[b"\r\n", name.as_ref(), b": ", value.as_bytes()]);
        }
        if status != StatusCode::NO_CONTENT {
            put(&[b"\r\ncontent-length: ", itoa::Buffer::new().format(length).as_bytes()]);
        }
        put(&[b"\r\ndate: ", date.as_bytes(), b"\r\n\r\n"]);
    }
}
