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
    Arriving(Arriving),
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Self::Arrived(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Arrived(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Self::Arriving(Arriving { body, is_complete, .. }) => {
                let frame = Pin::new(body).poll_frame(cx);
                *is_complete = matches!(frame, Poll::Ready(None));
                frame
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Arrived(bytes) => bytes.is_empty(),
            Self::Arriving(Arriving { body, .. }) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Arrived(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Arriving(Arriving { body, .. }) => body.size_hint(),
        }
    }
}

/// A body that hyper reads. It ends when it is dropped.
pub(super) struct Arriving {
    body: Incoming,
    activity: Arc<Activity>,
    /// True once the end was read. For a body in chunks, `is_end_stream` stays false even then.
    is_complete: bool,
}

impl Arriving {
    pub(super) fn new(body: Incoming, activity: Arc<Activity>) -> Self {
        Self { body, activity, is_complete: false }
    }
}

impl Drop for Arriving {
    fn drop(&mut self) {
        self.activity.body_ended();
        self.activity.set_body_unread(!self.is_complete && !self.body.is_end_stream());
    }
}

/// A body that hyper writes. Its request ends when it is dropped.
pub(super) struct ResponseBody {
    pub(super) body: axum::body::Body,
    pub(super) activity: Arc<Activity>,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        self.activity.request_ended();
    }
}
