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
use tokio::{net::TcpListener, task::JoinSet};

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
                    Some(tls) => {
                        axum::serve(Secured { listener, tls, handshakes: JoinSet::new() }, routes).await
                    }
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

/// A TLS listener. It runs the handshakes concurrently.
struct Secured {
    listener: TcpListener,
    tls: Arc<Tls>,
    handshakes: JoinSet<io::Result<(TlsStream, SocketAddr)>>,
}

impl axum::serve::Listener for Secured {
    type Io = TlsStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (TlsStream, SocketAddr) {
        loop {
            tokio::select! {
                (stream, peer) = axum::serve::Listener::accept(&mut self.listener) => {
                    let tls = Arc::clone(&self.tls);
                    self.handshakes.spawn(async move { Ok((tls.accept(stream, HANDSHAKE).await?, peer)) });
                }
                // The pattern also takes a failed handshake, because a mismatch would stop the wait for the others.
                Some(ended) = self.handshakes.join_next() => if let Ok(Ok(secured)) = ended {
                    return secured;
                },
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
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
