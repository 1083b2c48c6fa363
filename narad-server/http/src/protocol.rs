//! What another protocol over HTTP/1.1 can share with `/v1`: connections with TLS and time limits, the reading of bodies
//! within the broker's memory budget, and the guard against browsers.

use std::sync::Arc;

use axum::{
    BoxError,
    http::{Method, Request, header},
    response::Response,
};
use bytes::Bytes;
use hyper::body::Body;
use narad_broker::{
    Broker, Session,
    front_end::{Held, Listener, Stop},
    security::Access,
};
use tokio::{net::TcpStream, time::timeout};

pub use crate::requests::headers::trace_of;
use crate::{
    ApiError, CONSUME, Link, Peer, Tls,
    gate::{body, guard},
    listen,
    settings::Http,
};

/// Answers the requests of a listener.
pub trait Protocol: Send + Sync + 'static {
    /// Answers a request that `peer` sends over `link`.
    fn answer<B>(&self, request: Request<B>, peer: Peer, link: Link) -> impl Future<Output = Response> + Send
    where
        B: Body<Data = Bytes, Error: Into<BoxError> + Send> + Unpin + Send + 'static;
}

/// Serves `protocol` until `stop` begins, and then finishes its requests. Uses the limits of connections in `settings`.
pub async fn serve(
    listener: Listener,
    protocol: impl Protocol,
    settings: Http,
    tls: Option<Arc<Tls>>,
    stop: Stop,
) {
    let (protocol, settings) = (Arc::new(protocol), Arc::new(settings));
    let serve = |stream: TcpStream, peer| {
        let (protocol, settings, stop) = (Arc::clone(&protocol), Arc::clone(&settings), stop.clone());
        let tls = tls.clone();
        async move {
            let Some(tls) = tls else { return listen::serve(stream, peer, protocol, settings, stop).await };
            // Boxed, so that connections without TLS do not pay for the memory.
            let secured = Box::pin(async move {
                let late = stop.has_begun();
                let handshake = async {
                    timeout(listen::first_byte_timeout(&settings, &stop), stream.peek(&mut [0])).await??;
                    tls.accept(stream, settings.read_header_timeout.0).await
                };
                let accepted = tokio::select! {
                    accepted = handshake => accepted,
                    _ = stop.begun(), if !late => return,
                };
                match accepted {
                    Ok(stream) => listen::serve(stream, peer, protocol, settings, stop).await,
                    Err(error) => tracing::debug!(%peer, %error, "a TLS handshake failed"),
                }
            });
            secured.await;
        }
    };
    listener.serve(&stop, serve).await;
}

/// Reads the body of a request. Keep the [`Held`] until the request is answered.
///
/// # Errors
/// 413 above `limit` bytes, at once if the request announces that. 408 after the `read_timeout` of `settings`. 503 if the
/// share of `session` in the memory budget is used up. 400 if the body ends early. Close the connection then.
pub async fn read_body<B: Body<Data = Bytes> + Unpin>(
    body: &mut B,
    limit: usize,
    settings: &Http,
    broker: &Broker,
    session: &Session,
) -> Result<(Bytes, Held), ApiError> {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if announced > limit {
        return Err(body::too_large(limit));
    }
    body::whole(body, (announced, limit), settings.read_timeout.0, broker.memory(), session).await
}

/// Refuses a request that a web page of another origin makes a browser send. Call it if the request needs no
/// credentials. Under `--dev`, a `GET` must also name a loopback host, because it does not say where it comes from.
///
/// # Errors
/// 403.
pub fn refuse_browsers<B>(request: &Request<B>, broker: &Broker) -> Result<(), ApiError> {
    let may_be_browser = request.method() != Method::POST || request.headers().contains_key(header::ORIGIN);
    // Like a consume, each request counts as one that changes something.
    guard::check(request, Some(CONSUME), may_be_browser && broker.access() == Access::Loopback)
}
