//! Answers HTTP requests while the broker starts, or waits as a standby for the bucket.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use axum::{
    Json, Router,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};
use narad_http::{Tls, TlsStream};
use parking_lot::Mutex;
use serde_json::json;
use tokio::{net::TcpListener, sync::mpsc, task::JoinSet};

/// How long a TLS handshake may take.
const HANDSHAKE: Duration = Duration::from_secs(5);

type Active = Arc<Mutex<Option<String>>>;

/// Serves `/healthz`, `/readyz` and `/metrics`, and refuses everything else. Stops when it is dropped.
#[derive(Debug)]
pub(super) struct Standby {
    /// The active broker.
    active: Active,
    _serving: JoinSet<()>,
}

impl Standby {
    pub(super) fn new(listeners: Vec<TcpListener>, tls: Option<&Arc<Tls>>) -> Self {
        let (active, mut serving) = (Active::default(), JoinSet::new());
        for listener in listeners {
            let (routes, tls) = (routes(Arc::clone(&active)), tls.cloned());
            serving.spawn(async move {
                let served = match tls {
                    Some(tls) => axum::serve(Secured::new(listener, tls), routes).await,
                    None => axum::serve(listener, routes).await,
                };
                if let Err(error) = served {
                    tracing::error!(%error, "the standby cannot answer requests");
                }
            });
        }
        Self { active, _serving: serving }
    }

    /// Sets the name of the active broker that this one waits for.
    pub(super) fn set_active(&self, active: &str) {
        *self.active.lock() = Some(active.to_owned());
    }
}

/// A TLS listener.
struct Secured {
    addr: io::Result<SocketAddr>,
    ready: mpsc::Receiver<(TlsStream, SocketAddr)>,
    /// Accepts connections and runs their handshakes concurrently.
    _accepting: JoinSet<()>,
}

impl Secured {
    fn new(listener: TcpListener, tls: Arc<Tls>) -> Self {
        let (sender, ready) = mpsc::channel(1);
        let (addr, mut listener, mut accepting) = (listener.local_addr(), listener, JoinSet::new());
        accepting.spawn(async move {
            let mut handshakes = JoinSet::new();
            loop {
                let (stream, peer) = axum::serve::Listener::accept(&mut listener).await;
                let (tls, sender) = (Arc::clone(&tls), sender.clone());
                handshakes.spawn(async move {
                    if let Ok(stream) = tls.accept(stream, HANDSHAKE).await {
                        _ = sender.send((stream, peer)).await;
                    }
                });
                while handshakes.try_join_next().is_some() {}
            }
        });
        Self { addr, ready, _accepting: accepting }
    }
}

impl axum::serve::Listener for Secured {
    type Io = TlsStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (TlsStream, SocketAddr) {
        match self.ready.recv().await {
            Some(ready) => ready,
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.addr.as_ref().copied().map_err(|error| error.kind().into())
    }
}

fn routes(active: Active) -> Router {
    let ready = {
        let active = Arc::clone(&active);
        move || async move {
            let body = match &*active.lock() {
                Some(active) => json!({ "status": "standby", "active": active }),
                None => json!({ "status": "starting" }),
            };
            closing((StatusCode::SERVICE_UNAVAILABLE, Json(body)))
        }
    };
    let refuse = move || async move {
        let error = match &*active.lock() {
            Some(active) => format!("this broker is a standby; {active} is active"),
            None => "the broker is starting".to_owned(),
        };
        let retry = [(header::RETRY_AFTER, "1")];
        closing((StatusCode::SERVICE_UNAVAILABLE, retry, Json(json!({ "error": error }))))
    };
    Router::new()
        .route("/healthz", get(|| async { closing(Json(json!({ "status": "ok" }))) }))
        .route("/readyz", get(ready))
        .route("/metrics", get(|| async { closing("# TYPE narad_standby gauge\nnarad_standby 1\n") }))
        .fallback(refuse)
}

/// Ends the connection after the answer, so that the next request reaches the broker once it is active.
fn closing(response: impl IntoResponse) -> Response {
    ([(header::CONNECTION, "close")], response).into_response()
}
