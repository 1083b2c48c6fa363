//! `App`: the state that all handlers share, and the routes built from it.

use std::sync::{Arc, OnceLock};

use axum::{Router, extract::DefaultBodyLimit, middleware::from_fn, routing::get};
use bytes::Bytes;
use narad_broker::{
    Broker,
    front_end::{Memory, Stop, Stopper},
    security::Access,
};

use crate::{
    error,
    gate::counting::{self, RequestCounts},
    handlers::{console, health},
    openapi,
    router::Routes,
    settings::Http,
};

/// The route that leases messages: a GET that changes state.
pub(crate) const CONSUME: &str = "/v1/topics/{topic}/consume";
pub(crate) const OPENAPI: &str = "/v1/openapi.json";
/// The pattern of topic names. Topics from older data may have other names.
pub(crate) const PATTERN_OF_NAMES: &str = "^[A-Za-z0-9._-]{1,200}$";
pub(crate) const PRODUCE: &str = "/v1/topics/{topic}/produce";
pub(crate) const PRODUCE_BATCH: &str = "/v1/topics/{topic}/produce/batch";
pub(crate) const ACK: &str = "/v1/topics/{topic}/ack";
pub(crate) const METRICS: &str = "/metrics";

/// The state that all handlers share. Cheap to clone.
#[derive(Clone)]
pub struct App(pub(crate) Arc<AppInner>);

pub(crate) struct AppInner {
    pub(crate) broker: Broker,
    pub(crate) settings: Http,
    pub(crate) stop: Stop,
    pub(crate) requests: Arc<RequestCounts>,
    pub(crate) body_memory: Memory,
    pub(crate) openapi: OnceLock<Bytes>,
}

impl std::fmt::Debug for App {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("App").field("broker", &self.0.broker).finish_non_exhaustive()
    }
}

impl App {
    /// Creates the API of `broker`, for a server of your own. [`Api`](crate::Api) also listens.
    pub fn new(broker: Broker, settings: Http) -> Self {
        let requests = Arc::<RequestCounts>::default();
        requests.publish(&broker);
        Self::counting(broker, settings, requests, Stopper::default().stop())
    }

    /// Creates an API that records request metrics in `requests`. Once `stop` begins, `/healthz` answers 503.
    pub(crate) fn counting(broker: Broker, settings: Http, requests: Arc<RequestCounts>, stop: Stop) -> Self {
        // A program can give the API other settings than it gave the broker.
        let shared = Some(broker.memory()).filter(|shared| shared.bytes() == settings.max_body_memory_bytes);
        let body_memory = shared.cloned().unwrap_or_else(|| Memory::new(settings.max_body_memory_bytes));
        Self(Arc::new(AppInner { broker, settings, stop, requests, body_memory, openapi: OnceLock::new() }))
    }

    pub(crate) fn broker(&self) -> &Broker {
        &self.0.broker
    }

    /// Returns the routes.
    pub fn routes(self) -> Routes {
        self.routes_beside(Router::new())
    }

    /// Like [`routes`](Self::routes), and also serves `others` at paths that the broker does not use. The same checks
    /// apply to those requests.
    pub(crate) fn routes_beside(self, others: Router) -> Routes {
        let beside_api = if self.0.settings.console { console::routes() } else { Router::new() };
        let routes = openapi::served(&self)
            .fold(beside_api, |routes, operation| routes.route(operation.path, operation.handler.clone()));
        let access = self.0.broker.access();
        self.served(routes, others, access, true)
    }

    /// Returns only `/metrics`, for a listener of its own. No password is needed there.
    pub(crate) fn metrics_routes(self) -> Routes {
        let access = match self.0.broker.access() {
            Access::Users | Access::Anybody => Access::Anybody,
            Access::Loopback => Access::Loopback,
        };
        self.served(Router::new().route(METRICS, get(health::metrics)), Router::new(), access, false)
    }

    fn served(self, routes: Router<Self>, others: Router, access: Access, carry_messages: bool) -> Routes {
        let others = others
            .method_not_allowed_fallback(error::method_not_allowed)
            .layer(from_fn(counting::say_route))
            .fallback(error::not_found);
        let routes = routes
            .method_not_allowed_fallback(error::method_not_allowed)
            .fallback_service(others)
            // The gate collects the body within the route's limit, before the handler runs.
            .layer(DefaultBodyLimit::disable());
        Routes::new(self, access, routes, carry_messages)
    }
}
