//! Reads simple requests: a `GET` or `POST` that arrives in one piece, with one `Host`, and without headers such as
//! `Expect` or `Upgrade`.

use std::{io, mem::MaybeUninit, ops::Range};

use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri, header};
use bytes::{Buf, Bytes, BytesMut};
use httparse::Status;
use tokio::io::{AsyncRead, AsyncReadExt};

/// The size of a read. `max_header_bytes` is never less.
const MAX_BYTES: usize = 8192;
pub(super) const MAX_HEADERS: usize = 32;

/// The incoming bytes of a connection.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    buffer: BytesMut,
    unread: Bytes,
}

impl Reader {
    /// Waits until there are unread bytes. Returns false at the end of the stream.
    pub(crate) async fn fill(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> io::Result<bool> {
        if self.unread.is_empty() {
            // The buffer is reused only if nothing else refers to it.
            self.unread = Bytes::new();
            self.buffer.reserve(MAX_BYTES);
            stream.read_buf(&mut self.buffer).await?;
            self.unread = self.buffer.split().freeze();
        }
        Ok(!self.unread.is_empty())
    }

    /// Takes the next request if it is simple.
    pub(crate) fn take(&mut self) -> Option<Request<Bytes>> {
        let (head, body) = parse_head(&self.unread)?;
        self.end_request(body).map(|body| head.map(|()| body))
    }

    /// Ends the next request if its whole body has arrived, and returns that body.
    pub(super) fn end_request(&mut self, place: Range<usize>) -> Option<Bytes> {
        let body = self.unread.slice_ref(self.unread.get(place.clone())?);
        self.unread.advance(place.end);
        // Some clients end a body with an empty line. It does not begin another request.
        while self.unread.starts_with(b"\r\n") || self.unread.starts_with(b"\n") {
            self.unread.advance(1);
        }
        Some(body)
    }

    /// Returns the bytes that no request was taken from.
    pub(crate) fn unread(&self) -> &[u8] {
        &self.unread
    }
}

/// If `bytes` begin with a simple head, returns it and the place of its body.
pub(super) fn parse_head(bytes: &Bytes) -> Option<(Request<()>, Range<usize>)> {
    let (mut head, mut lines) = (httparse::Request::new(&mut []), [MaybeUninit::uninit(); MAX_HEADERS]);
    let Ok(Status::Complete(start)) = head.parse_with_uninit_headers(bytes, &mut lines) else {
        return None;
    };
    let method = match (head.method?, head.version?) {
        ("GET", 1) => Method::GET,
        ("POST", 1) => Method::POST,
        _ => return None,
    };
    let (mut headers, mut length) = (HeaderMap::with_capacity(head.headers.len()), None);
    let mut has_host = false;
    for line in &*head.headers {
        let name = HeaderName::from_bytes(line.name.as_bytes()).ok()?;
        match name {
            header::CONTENT_LENGTH if length.is_none() => length = Some(decimal(line.value)?),
            header::HOST if !has_host => has_host = true,
            header::CONNECTION if line.value.eq_ignore_ascii_case(b"keep-alive") => {}
            header::CONTENT_LENGTH
            | header::CONNECTION
            | header::EXPECT
            | header::HOST
            | header::TE
            | header::TRANSFER_ENCODING
            | header::UPGRADE => return None,
            _ => {}
        }
        headers.append(name, HeaderValue::from_maybe_shared(bytes.slice_ref(line.value)).ok()?);
    }
    if !has_host {
        return None;
    }
    let end = start.checked_add(length.unwrap_or(0))?;
    let mut request = Request::new(());
    *request.uri_mut() = Uri::from_maybe_shared(bytes.slice_ref(head.path?.as_bytes())).ok()?;
    *request.method_mut() = method;
    *request.headers_mut() = headers;
    Some((request, start..end))
}

/// Parses digits only. `parse` alone would also accept a plus sign.
pub(super) fn decimal(text: &[u8]) -> Option<usize> {
    str::from_utf8(text).ok().filter(|text| !text.starts_with('+'))?.parse().ok()
}
