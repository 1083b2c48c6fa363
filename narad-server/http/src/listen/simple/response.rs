//! Writes simple responses: those that have a known length, and ask nothing of the connection.

use std::{
    io,
    time::{SystemTime, UNIX_EPOCH},
};

use axum::{
    http::{HeaderName, StatusCode, header},
    response::Response,
};
use bytes::Buf;
use http_body_util::BodyExt;
use hyper::{body::Body, ext::ReasonPhrase};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use crate::listen::timed_io::JOINED;

/// Returns the length of the body if the response is simple.
pub(crate) fn length_of(response: &Response) -> Option<u64> {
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
    /// Writes a response for which [`length_of`] has returned `length`. Does not flush.
    pub(crate) async fn write(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        response: &mut Response,
        mut length: u64,
    ) -> io::Result<()> {
        self.encode_head(response, length);
        let wrong_length = || io::Error::other("the body of a response does not have its announced length");
        while length > 0 {
            let frame = response.body_mut().frame().await.ok_or_else(wrong_length)?;
            let data = frame.map_err(io::Error::other)?.into_data().unwrap_or_default();
            length = length.checked_sub(data.len() as u64).ok_or_else(wrong_length)?;
            if length == 0 && data.len() <= JOINED {
                self.buffer.extend_from_slice(&data);
            } else {
                stream.write_all_buf(&mut self.buffer.as_slice().chain(data)).await?;
                self.buffer.clear();
            }
        }
        stream.write_all(&self.buffer).await
    }

    #[inline]
    fn encode_head(&mut self, response: &Response, length: u64) {
        let now = SystemTime::now().max(UNIX_EPOCH);
        let second = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        self.date.take_if(|(_, of)| *of != second);
        let (date, _) = self.date.get_or_insert_with(|| (httpdate::fmt_http_date(now), second));

        self.buffer.clear();
        let mut put = |parts: &[&[u8]]| parts.iter().for_each(|part| self.buffer.extend_from_slice(part));
        let status = response.status();
        let reason = status.canonical_reason().unwrap_or("<none>");
        put(&[b"HTTP/1.1 ", status.as_str().as_bytes(), b" ", reason.as_bytes()]);
        for (name, value) in response.headers().iter().filter(|(name, _)| *name != header::CONTENT_LENGTH) {
            put(&[b"\r\n", name.as_ref(), b": ", value.as_bytes()]);
        }
        if status != StatusCode::NO_CONTENT {
            put(&[b"\r\ncontent-length: ", itoa::Buffer::new().format(length).as_bytes()]);
        }
        put(&[b"\r\ndate: ", date.as_bytes(), b"\r\n\r\n"]);
    }
}
