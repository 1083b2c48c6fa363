//! The HTTP front ends: the `/v1` API, and an optional separate listener for metrics.

use std::{fmt, sync::Arc};

use axum::Router;
use futures_util::FutureExt;
use narad_broker::{
    Broker,
    front_end::{Address, FrontEnd, Listener, Protection, Stop},
};

use crate::{App, Tls, TlsError, gate::counting::RequestCounts, protocol::serve, settings::Http};

/// The connection limit of the listener for metrics.
const METRICS_CONNECTIONS: u32 = 64;

type MakeRoutes = Box<dyn FnOnce(Broker) -> Router + Send>;

/// The HTTP API: the routes of `/v1`, plus any custom routes.
pub struct Api {
    settings: Http,
    tls: Option<Arc<Tls>>,
    requests: Arc<RequestCounts>,
    beside: Vec<MakeRoutes>,
    /// True for the listener that serves only `/metrics`, without a password.
    is_for_metrics: bool,
}

impl fmt::Debug for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Api").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl Api {
    /// Creates the API with these settings.
    ///
    /// # Errors
    /// The TLS files cannot be used.
    pub fn new(settings: Http) -> Result<Self, TlsError> {
        let tls = Tls::load(&settings)?;
        Ok(Self { settings, tls, requests: Arc::default(), beside: Vec::new(), is_for_metrics: false })
    }

    /// Returns the certificate of the listeners, if they have one.
    pub fn tls(&self) -> Option<Arc<Tls>> {
        self.tls.clone()
    }

    /// Adds routes to those of the broker. If the broker has the same path, its route is used.
    #[must_use]
    pub fn routes(mut self, make: impl FnOnce(Broker) -> Router + Send + 'static) -> Self {
        self.beside.push(Box::new(make));
        self
    }

    /// Returns the front end for `http.metrics_addr`, if that is set.
    pub fn metrics(&self) -> Option<Self> {
        let addr = self.settings.metrics_addr.clone()?;
        let settings = Http { addr, max_connections: METRICS_CONNECTIONS, ..self.settings.clone() };
        let requests = Arc::clone(&self.requests);
        Some(Self { settings, tls: self.tls(), requests, beside: Vec::new(), is_for_metrics: true })
    }
}

impl FrontEnd for Api {
    fn name(&self) -> &str {
        if self.is_for_metrics { "metrics" } else { "http" }
    }

    fn addr(&self) -> &Address {
        &self.settings.addr
    }

    fn protection(&self) -> Protection {
        Tls::protection(self.tls.as_deref())
    }

    fn max_connections(&self) -> u32 {
        self.settings.max_connections
    }

    /// # Panics
    /// If two of the added routes have the same path, as axum does.
    fn serve(self, listener: Listener, broker: Broker, stop: Stop) -> impl Future<Output = ()> + Send {
        let app =
            App::counting(broker.clone(), self.settings.clone(), Arc::clone(&self.requests), stop.clone());
        let routes = if self.is_for_metrics {
            app.metrics_routes()
        } else {
            self.requests.publish(&broker);
            if let Some(tls) = &self.tls {
                tls.publish(&broker, narad_broker::metric_names::TLS_EXPIRY);
            }
            // Merged here, not in the returned future: if two have the same path, axum panics, and the start must fail.
            // Remove fallbacks: they would never be used, and two of them could not be merged.
            let made = self.beside.into_iter().map(|make| make(broker.clone()).reset_fallback());
            app.routes_beside(made.fold(Router::new(), Router::merge))
        };
        // Boxed, so that only this crate compiles the connections.
        serve(listener, routes, self.settings, self.tls, stop).boxed()
    }
}
