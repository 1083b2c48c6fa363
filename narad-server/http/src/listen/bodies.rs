//! The bodies of requests and responses, which tell their connection when they end.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use super::timed_io::Activity;

/// The body of a request. It is one type, so that the code of a protocol is compiled only once.
pub(super) enum RequestBody {
    Arrived(Bytes),
    Arriving(Tracked<Incoming, BodyEnd>),
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Self::Arrived(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Arrived(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Self::Arriving(body) => Pin::new(body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Arrived(bytes) => bytes.is_empty(),
            Self::Arriving(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Arrived(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Arriving(body) => body.size_hint(),
        }
    }
}

/// A body with a guard that reports the body's end when both are dropped.
pub(super) struct Tracked<B, E> {
    pub(super) body: B,
    pub(super) _end: E,
}

impl<B: Body + Unpin, E: Unpin> Body for Tracked<B, E> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Reports the end of the request's body when it is dropped.
pub(super) struct BodyEnd(pub(super) Arc<Activity>);

impl Drop for BodyEnd {
    fn drop(&mut self) {
        self.0.body_ended();
    }
}

/// Reports the end of the response, and thus of the request, when it is dropped.
pub(super) struct RequestEnd(pub(super) Arc<Activity>);

impl Drop for RequestEnd {
    fn drop(&mut self) {
        self.0.request_ended();
    }
}
