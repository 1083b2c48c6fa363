//! Carries calls over HTTP/2: one connection to each node, and one request for each call.

use std::{collections::HashMap, convert::Infallible, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, header::AUTHORIZATION};
use http_body_util::{BodyExt, Full};
use hyper::{
    body::Incoming,
    client::conn::http2::{self as client, SendRequest},
    server::conn::http2 as server,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use narad_broker::internal::ShardHost;
use narad_bucket::Addresses;
use narad_core::units::secret::Secret;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use sha2::{Digest, Sha256};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::{Error, Network, NetworkError, TlsFiles};

/// How long it may take to connect, with the handshake of TLS.
const CONNECT: Duration = Duration::from_secs(2);
/// For so long after a failed connect, calls fail at once with its error.
const AFTER_FAILURE: Duration = Duration::from_millis(50);
/// A caller is pinged this often, and its connection is given up if the answer takes as long.
const KEEP_ALIVE: Duration = Duration::from_secs(20);
/// A caller pings after this much silence.
const PING_AFTER: Duration = Duration::from_secs(2);
/// A caller gives the connection up if a ping takes this long, because a new one may work.
const PING_WAIT: Duration = Duration::from_secs(6);
/// How many bytes one call, and all calls of a connection, may send before the other side has read them.
const WINDOWS: (u32, u32) = (4 << 20, 32 << 20);
/// Each waiting consumer is a stream, and may be cancelled at any time.
const STREAMS: u32 = 1 << 20;

type Sender = SendRequest<Full<Bytes>>;

enum Connection {
    None,
    Open(Sender),
    Failed(Instant, NetworkError),
}

/// The network of a real node. It lets a caller in that has the secret and a certificate, as far as this node has them.
pub struct Http2 {
    listener: TcpListener,
    access: Arc<Access>,
    connections: Mutex<HashMap<String, Arc<tokio::sync::Mutex<Connection>>>>,
}

#[derive(Clone)]
struct Access {
    /// What this node shows to others, and wants to see.
    token: Option<HeaderValue>,
    /// What callers may show instead.
    other_token: Option<HeaderValue>,
    tls: Option<TlsFiles>,
    addresses: Addresses,
}

impl std::fmt::Debug for Http2 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Http2").field("listener", &self.listener).finish_non_exhaustive()
    }
}

impl Http2 {
    /// Creates the network of a node that listens on `listener`. Reads the files of `tls`.
    ///
    /// # Errors
    /// There is neither a secret nor a certificate, or the files cannot be used.
    pub fn new(listener: TcpListener, secret: Option<&Secret>, tls: Option<TlsFiles>) -> Result<Self, Error> {
        if let Some(Err(reason)) = tls.as_ref().map(TlsFiles::acceptor) {
            return Err(Error::Setting { key: "cluster.tls_cert_file", reason });
        }
        let token = secret.and_then(token_of);
        if token.is_none() && tls.is_none() {
            return Err(Error::Setting { key: "NARAD_CLUSTER_SECRET", reason: "is not set".to_owned() });
        }
        Ok(Self {
            listener,
            access: Arc::new(Access { token, other_token: None, tls, addresses: Addresses::default() }),
            connections: Mutex::default(),
        })
    }

    /// Returns the connection to `uri`. Callers that come while it is made share the outcome.
    async fn sender(&self, uri: &Uri) -> Result<Sender, NetworkError> {
        let slot = {
            let mut connections = self.connections.lock();
            Arc::clone(
                connections.entry(uri.to_string()).or_insert_with(|| Arc::new(Connection::None.into())),
            )
        };
        let mut connection = slot.lock().await;
        match &*connection {
            Connection::Open(sender) if !sender.is_closed() => return Ok(sender.clone()),
            Connection::Failed(at, error) if at.elapsed() < AFTER_FAILURE => return Err(error.clone()),
            _ => {}
        }
        let late = |_| Err(NetworkError::NotSent("it takes no connection".to_owned()));
        let outcome = timeout(CONNECT, self.access.connect(uri)).await.unwrap_or_else(late);
        *connection =
            outcome.clone().map_or_else(|error| Connection::Failed(Instant::now(), error), Connection::Open);
        outcome
    }
}

/// Returns `network`, which now also lets callers with `secret` in. It still shows only its own.
pub fn with_other_secret(mut network: Http2, secret: &Secret) -> Http2 {
    Arc::make_mut(&mut network.access).other_token = token_of(secret);
    network
}

/// Returns the header that shows `secret`. It has a digest, because a secret can have bytes that a header cannot.
fn token_of(secret: &Secret) -> Option<HeaderValue> {
    HeaderValue::try_from(format!("Bearer {}", hex::encode(Sha256::digest(secret.expose())))).ok()
}

#[async_trait]
impl Network for Http2 {
    async fn call(&self, addr: &str, request: Bytes) -> Result<Bytes, NetworkError> {
        let uri: Uri = format!("http://{addr}/call").parse().map_err(not_sent)?;
        let mut sender = self.sender(&uri).await?;
        let mut request = Request::new(Full::new(request));
        (*request.method_mut(), *request.uri_mut()) = (Method::POST, uri);
        request.headers_mut().extend(self.access.token.clone().map(|token| (AUTHORIZATION, token)));
        let response =
            sender.try_send_request(request).await.map_err(|mut error| match error.take_message() {
                Some(_) => not_sent(error.into_error()),
                None => lost(error.into_error()),
            })?;
        match response.status() {
            StatusCode::OK => Ok(response.into_body().collect().await.map_err(lost)?.to_bytes()),
            StatusCode::UNAUTHORIZED => {
                Err(NetworkError::Refused("it has another NARAD_CLUSTER_SECRET".to_owned()))
            }
            other => Err(NetworkError::NotSent(format!("it answers {other}"))),
        }
    }

    async fn serve(&self, host: ShardHost) {
        let mut connections = JoinSet::new();
        loop {
            match self.listener.accept().await {
                Ok((stream, _)) => {
                    drop(connections.spawn(Arc::clone(&self.access).accept(stream, host.clone())))
                }
                Err(error) => {
                    tracing::warn!(%error, "no connection of another node can be accepted");
                    sleep(CONNECT / 10).await;
                }
            }
            while connections.try_join_next().is_some() {}
        }
    }
}

fn not_sent(error: impl std::error::Error + 'static) -> NetworkError {
    NetworkError::NotSent(narad_tls::innermost(&error).to_string())
}

fn lost(error: hyper::Error) -> NetworkError {
    let cause = narad_tls::innermost(&error).to_string();
    // With TLS 1.3, a client hears only now that its certificate was refused.
    if cause.contains("fatal alert") { NetworkError::Refused(cause) } else { NetworkError::Lost(cause) }
}

impl Access {
    async fn connect(&self, uri: &Uri) -> Result<Sender, NetworkError> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let mut addresses = self.addresses.of(host).await.map_err(not_sent)?;
        addresses.iter_mut().for_each(|address| address.set_port(uri.port_u16().unwrap_or_default()));
        let stream = TcpStream::connect(&*addresses).await.map_err(not_sent)?;
        stream.set_nodelay(true).map_err(not_sent)?;
        let Some(tls) = &self.tls else { return shake_hands(stream).await };
        let connector = tls.make(TlsFiles::connector).await.map_err(NetworkError::NotSent)?;
        let stream =
            connector.connect(ServerName::try_from(host.to_owned()).map_err(not_sent)?, stream).await;
        let failed = |error: std::io::Error| match error.kind() {
            std::io::ErrorKind::InvalidData => NetworkError::Refused(error.to_string()),
            _ => not_sent(error),
        };
        shake_hands(stream.map_err(failed)?).await
    }

    async fn accept(self: Arc<Self>, stream: TcpStream, host: ShardHost) {
        _ = stream.set_nodelay(true);
        let Some(tls) = &self.tls else { return self.answer_all(stream, host).await };
        let secured = async {
            tls.make(TlsFiles::acceptor).await?.accept(stream).await.map_err(|error| error.to_string())
        };
        match timeout(CONNECT, secured).await {
            Ok(Ok(stream)) => self.answer_all(stream, host).await,
            Ok(Err(error)) => tracing::warn!(error, "a caller was not let in at cluster.addr"),
            Err(_) => {}
        }
    }

    async fn answer_all(
        self: Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        host: ShardHost,
    ) {
        let answer = move |request| Arc::clone(&self).answer(request, host.clone());
        let mut builder = server::Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEP_ALIVE)
            .max_concurrent_streams(STREAMS)
            .max_pending_accept_reset_streams(STREAMS as usize)
            .initial_stream_window_size(WINDOWS.0)
            .initial_connection_window_size(WINDOWS.1);
        if let Err(error) = builder.serve_connection(TokioIo::new(stream), service_fn(answer)).await {
            tracing::debug!(%error, "the connection of another node has failed");
        }
    }

    async fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
        host: ShardHost,
    ) -> Result<Response<Full<Bytes>>, Infallible> {
        // Digests are compared, so that the time of the comparison tells nothing.
        let digest = |token: &HeaderValue| Sha256::digest(token.as_bytes());
        let shown = request.headers().get(AUTHORIZATION).map(digest);
        let is_let_in = self.token.is_none()
            || self.token.iter().chain(&self.other_token).any(|token| Some(digest(token)) == shown);
        let mut response = Response::new(Full::default());
        if !is_let_in {
            *response.status_mut() = StatusCode::UNAUTHORIZED;
        } else if let Ok(body) = request.into_body().collect().await {
            *response.body_mut() = Full::new(host.answer(body.to_bytes()).await);
        } else {
            *response.status_mut() = StatusCode::BAD_REQUEST;
        }
        Ok(response)
    }
}

async fn shake_hands(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<Sender, NetworkError> {
    let mut builder = client::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_AFTER)
        .keep_alive_timeout(PING_WAIT)
        .initial_stream_window_size(WINDOWS.0)
        .initial_connection_window_size(WINDOWS.1);
    let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(not_sent)?;
    tokio::spawn(connection);
    Ok(sender)
}
