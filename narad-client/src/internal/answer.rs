//! Reads an answer of HTTP/1.1 from a connection, with any framing that a proxy may give it.

use std::{
    fmt::Display,
    io::{self, ErrorKind},
};

use httparse::Status;
use hyper::StatusCode;
use tokio::io::{AsyncRead, AsyncReadExt};

/// The longest answer, in bytes. It has room for 100 of the largest messages.
const LONGEST: usize = 1 << 30;
const MOST_HEADERS: usize = 100;

/// A complete answer.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) body: Vec<u8>,
    /// True if the connection can take another request.
    pub(super) keep_alive: bool,
}

/// Reads the answer to a `GET` or `POST`. `buffer` only saves allocations.
pub(super) async fn read(stream: &mut (impl AsyncRead + Unpin), buffer: &mut Vec<u8>) -> io::Result<Answer> {
    buffer.clear();
    while buffer.len() < LONGEST {
        buffer.reserve(1024);
        let closed = stream.read_buf(buffer).await? == 0;
        match parse(buffer, closed)? {
            Some(answer) => return Ok(answer),
            None if closed => {
                return Err(io::Error::new(
                    ErrorKind::UnexpectedEof,
                    "connection closed before message completed",
                ));
            }
            None => {}
        }
    }
    Err(invalid(format_args!("it has more than {LONGEST} bytes")))
}

/// Returns the answer in `bytes`, or `None` if it is not complete. `closed` says that no more bytes follow.
fn parse(mut bytes: &[u8], closed: bool) -> io::Result<Option<Answer>> {
    loop {
        let mut headers = [httparse::EMPTY_HEADER; MOST_HEADERS];
        let mut head = httparse::Response::new(&mut headers);
        let Status::Complete(length) = head.parse(bytes).map_err(invalid)? else { return Ok(None) };
        bytes = bytes.get(length..).unwrap_or_default();
        let status = StatusCode::from_u16(head.code.unwrap_or_default()).map_err(invalid)?;
        if status.is_informational() {
            continue;
        }
        let value = |name: &str| {
            head.headers
                .iter()
                .find(|header| header.name.eq_ignore_ascii_case(name))
                .map(|header| header.value)
        };
        let mut keep_alive = head.version == Some(1)
            && !value("connection").is_some_and(|value| value.eq_ignore_ascii_case(b"close"));
        let body = if matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) {
            Some(Vec::new())
        } else if value("transfer-encoding").is_some() {
            joined(bytes)?
        } else if let Some(length) = value("content-length") {
            let length: usize = str::from_utf8(length).map_err(invalid)?.parse().map_err(invalid)?;
            bytes.get(..length).map(<[u8]>::to_vec)
        } else {
            keep_alive = false;
            closed.then(|| bytes.to_vec())
        };
        return Ok(body.map(|body| Answer { status, body, keep_alive }));
    }
}

/// Joins the chunks of a body. Returns `None` if it is not complete.
fn joined(mut bytes: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let mut body = Vec::new();
    loop {
        let Status::Complete((start, size)) = httparse::parse_chunk_size(bytes).map_err(invalid)? else {
            return Ok(None);
        };
        bytes = bytes.get(start..).unwrap_or_default();
        if size == 0 {
            // Trailers end with an empty line.
            return Ok((bytes == b"\r\n" || bytes.ends_with(b"\r\n\r\n")).then_some(body));
        }
        let chunk = bytes.split_at_checked(usize::try_from(size).map_err(invalid)?);
        let Some((chunk, [_, _, rest @ ..])) = chunk else { return Ok(None) };
        body.extend_from_slice(chunk);
        bytes = rest;
    }
}

fn invalid(reason: impl Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("the answer is not HTTP/1.1: {reason}"))
}
