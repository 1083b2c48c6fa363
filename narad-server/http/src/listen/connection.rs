//! Serves one HTTP/1.1 connection, with the configured limits and timeouts.
//!
//! hyper takes the connection over, for good, at the first request or response that is not [`simple`].

use std::{convert::Infallible, future::poll_fn, io, net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use axum::{
    http::{HeaderValue, header},
    response::{IntoResponse, Response},
};
use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use narad_broker::front_end::Stop;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use super::{
    bodies::{Arriving, RequestBody, ResponseBody},
    self_wake, simple,
    timed_io::{Activity, Socket, TimedIo, Times},
    validity,
};
use crate::{Link, Peer, protocol::Protocol, settings::Http};

/// Room for all headers of a message, beside those of clients and proxies. hyper's default is 100.
const MAX_HEADER_LINES: usize = 200;
/// A dummy request, which lets hyper write the response to a request that has run already.
const STAND_IN: &[u8] = b"GET / HTTP/1.1\r\n\r\n";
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
    if let Err(error) = Connection::new(stream, peer, protocol, http, stop).serve().await {
        tracing::debug!(%peer, %error, "a connection ended early");
    }
}

struct Connection<S, P> {
    io: TimedIo<S>,
    activity: Arc<Activity>,
    link: Link,
    client: Peer,
    protocol: Arc<P>,
    http: Arc<Http>,
    stop: Stop,
}

/// What the simple part of a connection leaves to hyper.
enum Rest {
    /// hyper must read the first request.
    FirstRequest,
    /// hyper must read a later request.
    NextRequest,
    /// hyper must write this response.
    Response(Response),
}

impl<S: AsyncRead + AsyncWrite + Socket + Unpin + Send, P: Protocol> Connection<S, P> {
    fn new(stream: S, peer: SocketAddr, protocol: Arc<P>, http: Arc<Http>, stop: Stop) -> Self {
        let times = Times {
            head: http.read_header_timeout.0,
            first: first_byte_timeout(&http, &stop),
            idle: http.idle_timeout.0,
            // A client that reads none of its response for this long counts as gone.
            write: http.idle_timeout.0,
        };
        let link = Link::default();
        let (io, activity) = TimedIo::new(stream, times, link.clone());
        Self { io, activity, link, client: Peer(peer.ip().to_canonical()), protocol, http, stop }
    }

    async fn serve(mut self) -> io::Result<()> {
        match self.serve_simple().await? {
            None => self.io.shutdown().await,
            Some(rest) => self.serve_with_hyper(rest).await.map_err(io::Error::other),
        }
    }

    /// Returns `None` if the connection is over.
    async fn serve_simple(&mut self) -> io::Result<Option<Rest>> {
        let Self { io, activity, link, client, protocol, stop, .. } = self;
        let (mut reader, mut writer) = (simple::Reader::default(), simple::Writer::default());
        let (late, mut begun) = (stop.has_begun(), pin!(stop.begun()));
        let (mut repeats, mut request_for_hyper) = (simple::Repeats::new(), Rest::FirstRequest);
        let rest = loop {
            let goes_on = tokio::select! {
                biased;
                has_bytes = reader.fill(io) => has_bytes?,
                _ = &mut begun, if !late => false,
            };
            if !goes_on {
                return Ok(None);
            }
            // This block drops the response before the write, so the connection's future need not hold it.
            let unjoined = {
                let learn = |head| protocol.shortcut(head);
                let mut response = if let Some((shortcut, query, body)) = repeats.take(&mut reader, learn) {
                    io.run(pin!(shortcut.answer(*client, query, body))).await?
                } else {
                    let Some(request) = reader.take() else { break request_for_hyper };
                    request_for_hyper = Rest::NextRequest;
                    let request = request.map(RequestBody::Arrived);
                    io.run(pin!(protocol.answer(request, *client, link.clone()))).await?
                };
                // A response before a stop must say that the connection closes.
                let body = if stop.is_announced() { None } else { simple::take_body(&mut response) };
                let Some(body) = body else { break Rest::Response(response) };
                writer.encode(&response, body)
            };
            writer.write(io, &unjoined).await?;
            activity.request_ended();
            poll_fn(|cx| io.poll_sent(cx)).await?;
        };
        io.put_back(reader.unread());
        Ok(Some(rest))
    }

    async fn serve_with_hyper(self, rest: Rest) -> hyper::Result<()> {
        let Self { mut io, activity, link, client, protocol, http, stop } = self;
        if let Rest::Response(_) = rest {
            io.put_back(STAND_IN);
        }
        let rest = &Mutex::new(Some(rest));
        let stop = &stop;
        let service = service_fn(move |request: Request<Incoming>| {
            let ready = match rest.lock().take() {
                Some(Rest::Response(response)) => Some(response),
                _ => {
                    activity.request_began();
                    validity::check(&request).err().map(IntoResponse::into_response)
                }
            };
            let request = request.map(|body| Arriving::new(body, Arc::clone(&activity)));
            let (protocol, link, activity) = (Arc::clone(&protocol), link.clone(), Arc::clone(&activity));
            async move {
                let mut response = match ready {
                    Some(response) => response,
                    None => protocol.answer(request.map(RequestBody::Arriving), client, link).await,
                };
                if stop.is_announced() {
                    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
                }
                Ok::<_, Infallible>(response.map(|body| ResponseBody { body, activity }))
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
        tokio::select! {
            // A graceful shutdown before the first poll would drop what was put back.
            biased;
            ended = self_wake::absorb(connection.as_mut()) => ended,
            _ = stop.begun(), if !late => {
                // hyper would take the connection for a new one, and wait for the rest of the head.
                if let Some(Rest::NextRequest) = *rest.lock() {
                    return Ok(());
                }
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        }
    }
}

#[cfg(test)]
mod tests;
