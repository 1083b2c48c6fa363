//! Serves one HTTP/1.1 connection, with the configured limits and timeouts.

use std::{convert::Infallible, net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use axum::{
    http::{HeaderValue, header},
    response::IntoResponse,
};
use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use narad_broker::front_end::Stop;
use tokio::io::{AsyncRead, AsyncWrite};

use super::{
    bodies::{RequestBody, ResponseBody},
    self_wake,
    timed_io::{Socket, TimedIo, Times},
    validity,
};
use crate::{Link, Peer, protocol::Protocol, settings::Http};

/// Room for all headers of a message, beside those of clients and proxies. hyper's default is 100.
const MAX_HEADER_LINES: usize = 200;
/// How long a client that connects during a shutdown may be silent.
const LATE_SILENCE: Duration = Duration::from_secs(1);

/// Returns how long a new connection may be silent. Load balancers open connections before they need them.
pub(crate) fn first_byte_timeout(http: &Http, stop: &Stop) -> Duration {
    if stop.has_begun() { LATE_SILENCE } else { http.idle_timeout.0 }
}

/// Serves `stream` until the client leaves, a time limit passes, or `stop` begins and the current request is answered.
pub(crate) async fn serve<S: AsyncRead + AsyncWrite + Socket + Unpin + Send>(
    stream: S,
    peer: SocketAddr,
    protocol: Arc<impl Protocol>,
    http: Arc<Http>,
    stop: Stop,
) {
    let times = Times {
        head: http.read_header_timeout.0,
        first: first_byte_timeout(&http, &stop),
        idle: http.idle_timeout.0,
    };
    let link = Link::default();
    let (io, activity) = TimedIo::new(stream, times, link.clone());
    let client = Peer(peer.ip().to_canonical());
    let service = service_fn(|request: Request<Incoming>| {
        activity.request_began();
        let validity = validity::check(&request);
        let request = request.map(|body| RequestBody::new(body, Arc::clone(&activity)));
        async {
            let mut response = match validity {
                Ok(()) => protocol.answer(request, client, link.clone()).await,
                Err(refusal) => refusal.into_response(),
            };
            if stop.is_announced() {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response.map(|body| ResponseBody { body, activity: Arc::clone(&activity) }))
        }
    });
    let late = stop.has_begun();
    let mut builder = http1::Builder::new();
    // `TimedIo` applies the timeouts. hyper has only a header timeout, which would also close idle connections.
    builder.header_read_timeout(None).max_buf_size(http.max_header_bytes as usize).keep_alive(!late);
    builder.max_headers(MAX_HEADER_LINES);
    // A client may close its side and still wait for the response. `TimedIo` reports this to a waiting consume.
    builder.half_close(true);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(io), service));
    let ended = tokio::select! {
        // A request that has arrived is answered, even if the stop has begun since.
        biased;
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

#[cfg(test)]
mod tests;
