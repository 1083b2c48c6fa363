//! Serves one HTTP/1.1 connection, with the configured limits and timeouts.

use std::{
    convert::Infallible,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use hyper::{
    Request,
    body::{Frame, Incoming, SizeHint},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use narad_broker::front_end::Stop;
use tokio::io::{AsyncRead, AsyncWrite};

use super::{
    self_wake,
    timed_io::{Activity, Broken, TimedIo, Times},
};
use crate::{Link, Peer, protocol::Protocol, settings::Http};

/// Room for all headers of a message, beside those of clients and proxies. hyper's default is 100.
const MAX_HEADER_LINES: usize = 200;

/// Serves `stream` until the client leaves, a time limit passes, or `stop` begins and the current request is answered.
pub(crate) async fn serve<S: AsyncRead + AsyncWrite + Broken + Unpin + Send>(
    stream: S,
    peer: SocketAddr,
    protocol: Arc<impl Protocol>,
    http: Arc<Http>,
    stop: Stop,
) {
    let times = Times {
        head: http.read_header_timeout.0,
        idle: http.idle_timeout.0,
        // A client that reads none of its response for this long counts as gone.
        write: http.idle_timeout.0,
    };
    let link = Link::default();
    let (io, activity) = TimedIo::new(stream, times, link.clone());
    let client = Peer(peer.ip().to_canonical());
    let service = service_fn(move |request: Request<Incoming>| {
        activity.request_began();
        let request = request.map(|body| Tracked { body, _end: BodyEnd(Arc::clone(&activity)) });
        let (protocol, link, activity) = (Arc::clone(&protocol), link.clone(), Arc::clone(&activity));
        async move {
            let response = protocol.answer(request, client, link).await;
            Ok::<_, Infallible>(response.map(|body| Tracked { body, _end: RequestEnd(activity) }))
        }
    });
    let late = stop.has_begun();
    let mut builder = http1::Builder::new();
    // `TimedIo` applies the timeouts. hyper has only a header timeout, which would also close idle connections.
    builder.header_read_timeout(None).max_buf_size(http.max_header_bytes as usize).keep_alive(!late);
    builder.max_headers(MAX_HEADER_LINES);
    // A client may close its side and still wait for the response. `TimedIo` reports this to a waiting consume.
    builder.half_close(true);
    let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(io), service));
    let ended = tokio::select! {
        ended = self_wake::absorb(connection.as_mut()) => ended,
        _ = stop.begun(), if !late => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%peer, %error, "a connection ended early");
    }
}

/// A body with a guard that reports the body's end when both are dropped.
struct Tracked<B, E> {
    body: B,
    _end: E,
}

impl<B: hyper::body::Body + Unpin, E: Unpin> hyper::body::Body for Tracked<B, E> {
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
struct BodyEnd(Arc<Activity>);

impl Drop for BodyEnd {
    fn drop(&mut self) {
        self.0.body_ended();
    }
}

/// Reports the end of the response, and thus of the request, when it is dropped.
struct RequestEnd(Arc<Activity>);

impl Drop for RequestEnd {
    fn drop(&mut self) {
        self.0.request_ended();
    }
}
