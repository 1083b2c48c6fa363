//! Reads the whole body of a request before the handler runs, within the route's size limit and a time limit.
//!
//! If a body is refused, the rest is read and thrown away, up to a bound. Otherwise the client, which is still
//! sending, would get a reset instead of the answer.

use std::{future::poll_fn, pin::Pin, task::Poll, time::Duration};

use axum::http::{Request, StatusCode, header};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Body;
use narad_broker::{
    Session,
    front_end::{Held, Memory},
};

use crate::{ACK, ApiError, App, PRODUCE_BATCH, gate::admit::is_open};

const FREE: usize = Memory::FREE;
const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
/// The largest batch of messages, both as it is sent and after it is decoded.
pub(crate) const MAX_BATCH_BYTES: usize = 16 * MIB;
/// How many bytes beyond the limit are read and thrown away.
const DRAIN: usize = 32 * MIB;
/// The factor by which the buffer of a large body grows.
const GROWTH: usize = 8;

/// Returns the largest body that the route takes, in bytes.
fn limit(route: Option<&str>) -> usize {
    match route {
        // Clients without credentials must not use up the memory for bodies.
        Some(route) if is_open(route) => FREE,
        Some(PRODUCE_BATCH) => MAX_BATCH_BYTES,
        Some(ACK) => 64 * KIB,
        _ => MIB,
    }
}

/// Returns the bytes of the body, with the memory that it holds. Keep that until the request is answered.
pub(super) async fn collect<B: Body<Data = Bytes> + Unpin>(
    app: &App,
    route: Option<&str>,
    session: &Session,
    request: &mut Request<B>,
) -> Result<(Bytes, Held), ApiError> {
    let limit = limit(route);
    let announced = request
        .headers()
        .get(header::CONTENT_LENGTH)
        .and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    if announced.is_some_and(|length| length > limit) && request.headers().contains_key(header::EXPECT) {
        // The client waits for permission to send the body. It gets the error instead, and there is nothing to throw
        // away.
        return Err(too_large(limit));
    }
    let (memory, time) = (&app.0.body_memory, app.0.settings.read_timeout.0);
    whole(request.body_mut(), (announced.unwrap_or(0), limit), time, memory, session).await
}

/// Reads a body that has announced a size, within a limit and within `time`.
pub(crate) async fn whole<B: Body<Data = Bytes> + Unpin>(
    body: &mut B,
    (announced, limit): (usize, usize),
    time: Duration,
    memory: &Memory,
    session: &Session,
) -> Result<(Bytes, Held), ApiError> {
    if body.is_end_stream() {
        return Ok((Bytes::new(), Held::default()));
    }
    // A small body usually arrives with its head. It then needs no copy and no timer.
    let first = match poll_fn(|cx| Poll::Ready(Pin::new(&mut *body).poll_frame(cx))).await {
        Poll::Ready(Some(frame)) => frame.map_err(|_| ended_early())?.into_data().unwrap_or_default(),
        Poll::Ready(None) => return Ok((Bytes::new(), Held::default())),
        Poll::Pending => Bytes::new(),
    };
    if body.is_end_stream() && first.len() <= FREE.min(limit) {
        return Ok((first, Held::default()));
    }
    let reading = read(first, body, limit, announced, memory, session);
    let why = "the body did not arrive in time; send less at once, or raise http.read_timeout";
    let late = |_| ApiError::new(StatusCode::REQUEST_TIMEOUT, why).refused_by("timeout").closing();
    Box::pin(tokio::time::timeout(time, reading)).await.map_err(late)?
}

/// Returns `error` for a request whose body was not read. First reads the body and throws it away, within a bound and
/// the time limit for bodies. Otherwise the client, which is still sending, could not read the answer.
pub(crate) async fn refuse<B: Body<Data = Bytes> + Unpin>(
    app: &App,
    request: &mut Request<B>,
    error: ApiError,
) -> ApiError {
    if request.headers().contains_key(header::EXPECT) {
        // The client waits for permission to send the body, and gets the error instead.
        return error.closing();
    }
    let body = request.body_mut();
    let draining = async {
        let mut seen = 0usize;
        while let Some(frame) = body.frame().await {
            seen = seen.saturating_add(frame.ok()?.data_ref().map_or(0, Bytes::len));
            if seen > DRAIN {
                return None;
            }
        }
        Some(())
    };
    match tokio::time::timeout(app.0.settings.read_timeout.0, draining).await {
        Ok(Some(())) => error,
        _ => error.closing(),
    }
}

/// Reads a body of at most `limit` bytes, of which `first` has arrived, and holds memory for it.
async fn read(
    first: Bytes,
    mut body: impl Body<Data = Bytes> + Unpin,
    limit: usize,
    announced: usize,
    memory: &Memory,
    session: &Session,
) -> Result<(Bytes, Held), ApiError> {
    let (mut kept, mut held) = (BytesMut::new(), Held::default());
    let (mut seen, mut refusal) = (0usize, None);
    let mut first = Some(first).filter(|first| !first.is_empty());
    loop {
        let data = match first.take() {
            Some(first) => first,
            None => match body.frame().await {
                Some(frame) => frame.map_err(|_| ended_early())?.into_data().unwrap_or_default(),
                None => break,
            },
        };
        seen = seen.saturating_add(data.len());
        if seen > limit + DRAIN {
            return Err(refusal.unwrap_or_else(|| too_large(limit)).closing());
        }
        if refusal.is_some() {
            continue;
        }
        let room = match seen {
            ..=FREE => Ok(()),
            _ if seen > limit => Err(too_large(limit)),
            _ => memory.grow(&mut held, seen, &session.identity()).await.map_err(ApiError::from),
        };
        if let Err(error) = room {
            // What follows is read and thrown away.
            (kept, held, refusal) = (BytesMut::new(), Held::default(), Some(error));
            continue;
        }
        if kept.capacity() < seen {
            // Without an announced size, `reserve` doubles the buffer.
            kept.reserve(capacity(seen, announced.min(limit)) - kept.len());
        }
        kept.extend_from_slice(&data);
    }
    match refusal {
        Some(refusal) => Err(refusal),
        None => Ok((kept.freeze(), held)),
    }
}

/// Returns the size of the buffer for a body of which `seen` bytes have arrived.
///
/// A client cannot take memory by only announcing a large body: the buffer grows with what arrives, and its spare pages
/// stay untouched. The steps are counted down from the announced size, so the last one copies only a small part.
fn capacity(seen: usize, announced: usize) -> usize {
    let mut size = if seen <= FREE { announced.min(FREE) } else { announced };
    while size > FREE.max(seen * GROWTH) {
        size = size.div_ceil(GROWTH);
    }
    size.max(seen)
}

fn ended_early() -> ApiError {
    ApiError::bad_request("the body ended early").closing()
}

pub(crate) fn too_large(limit: usize) -> ApiError {
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, format!("the body has more than {limit} bytes"))
        .refused_by("size")
        .closing()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_grows_with_what_arrives_and_copies_little() {
        for announced in [1, FREE, FREE + 1, 300_000, 1_200_000, MAX_BATCH_BYTES] {
            let (mut size, mut copied) = (0, 0);
            while size < announced {
                let seen = size + 1;
                copied += size;
                size = capacity(seen, announced);
                let most = if seen <= FREE { FREE } else { seen * GROWTH };
                assert!((seen..=most).contains(&size), "{size} for {seen} of {announced}");
            }
            assert_eq!(size, announced);
            assert!(copied <= FREE + announced / 6, "{copied} of {announced}");
        }
    }
}
