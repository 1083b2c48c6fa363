//! Counts requests and times them, by route, method and status.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use axum::{
    extract::{MatchedPath, Request},
    http::Method,
    middleware::Next,
    response::Response,
};
use dashmap::DashMap;
use foldhash::fast::RandomState;
use narad_broker::{Broker, metric_names};
use narad_core::internal::metrics::{
    Histogram, WAIT_BOUNDS,
    series::{Families, Labels},
};
use tracing::Span;

use crate::{App, METRICS, PRODUCE, request_span::RequestSpan, spans};

/// The `route` label of a request that matches no route.
const NO_ROUTE: &str = "none";

/// A response extension that names the custom route that handled the request.
#[derive(Clone)]
struct Beside(MatchedPath);

type ByAnswer = BTreeMap<(&'static str, u16), Arc<Histogram>>;

/// Counts answered requests by route (the pattern, never the path), method and status, and counts requests in flight.
#[derive(Debug, Default)]
pub(crate) struct RequestCounts {
    /// How long requests took: by route, then by method and status.
    routes: DashMap<String, ByAnswer, RandomState>,
    /// The entry of `routes` for accepted produces, so that counting them takes no lock.
    produces: OnceLock<Arc<Histogram>>,
    in_flight: AtomicU64,
}

impl RequestCounts {
    /// Adds the request metrics to those of `broker`.
    pub(crate) fn publish(self: &Arc<Self>, broker: &Broker) {
        let counts = Arc::clone(self);
        broker.add_series(move |out| counts.collect(out));
    }

    fn collect(&self, out: &mut Families) {
        out.add(metric_names::HTTP_IN_FLIGHT, &Labels::none(), self.in_flight.load(Ordering::Relaxed));
        let mut routes: Vec<String> = self.routes.iter().map(|answers| answers.key().clone()).collect();
        routes.sort_unstable();
        for route in routes {
            let Some(answers) = self.routes.get(&route) else { continue };
            for ((method, status), durations) in answers.iter() {
                let Some(durations) = durations.snapshot() else { continue };
                let labels =
                    Labels::new([("route", &route), ("method", method), ("status", &status.to_string())]);
                out.add(metric_names::HTTP_REQUESTS, &labels, durations.count());
                out.add(metric_names::HTTP_DURATION, &labels, durations);
            }
        }
    }

    fn answered(&self, route: &str, method: &'static str, status: u16, duration: Duration) {
        let answer = (method, status);
        let entry = || {
            let mut answers = self.routes.entry(route.to_owned()).or_default();
            Arc::clone(answers.entry(answer).or_insert_with(|| Histogram::new(WAIT_BOUNDS).into()))
        };
        if answer == ("POST", 202) && route == PRODUCE {
            return self.produces.get_or_init(entry).observe(duration);
        }
        if let Some(answers) = self.routes.get(route)
            && let Some(durations) = answers.get(&answer)
        {
            return durations.observe(duration);
        }
        entry().observe(duration);
    }
}

/// A request that is counted, timed and has a span.
pub(crate) struct Counted<'a> {
    counts: &'a RequestCounts,
    route: Option<&'a str>,
    method: &'static str,
    since: Instant,
    span: RequestSpan,
}

impl<'a> Counted<'a> {
    pub(crate) fn new<B>(app: &'a App, route: Option<&'a str>, request: &Request<B>) -> Self {
        let (counts, method) = (&*app.0.requests, known(request.method()));
        counts.in_flight.fetch_add(1, Ordering::Relaxed);
        let since = Instant::now();
        let span = RequestSpan::new(span(app, method, route, request), method, request.method());
        Self { counts, route, method, since, span }
    }

    /// Runs `answer` in the span, and counts its response or refusal.
    pub(crate) async fn run(
        mut self,
        answer: Pin<&mut impl Future<Output = Result<Response, Response>>>,
    ) -> Response {
        let (Ok(mut response) | Err(mut response)) = self.span.scope().run(answer).await;
        let Self { counts, route, method, since, ref mut span } = self;
        // For a custom route, only its own router knows which route matched.
        let found = route.is_none().then(|| response.extensions_mut().remove::<Beside>()).flatten();
        let found = found.as_ref().map_or(NO_ROUTE, |Beside(matched)| matched.as_str());
        if route.is_none() {
            span.routed(method, found);
        }
        let route = route.unwrap_or(found);
        let status = response.status().as_u16();
        span.answered(status);
        counts.answered(route, method, status, since.elapsed());
        response
    }
}

/// The request is in flight until this is dropped, even if the client hangs up.
impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.counts.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Stores the matched route in the response, for [`Counted::run`].
pub(crate) async fn say_route(matched: Option<MatchedPath>, request: Request, next: Next) -> Response {
    let mut response = next.run(request).await;
    if let Some(matched) = matched {
        response.extensions_mut().insert(Beside(matched));
    }
    response
}

/// Returns the span of the request. Health checks and scrapes have none, because they repeat all the time.
fn span<B>(app: &App, method: &'static str, route: Option<&str>, request: &Request<B>) -> Span {
    match route {
        Some("/healthz" | "/readyz" | METRICS) => Span::none(),
        route => {
            let scheme = if app.0.settings.tls_cert_file.is_some() { "https" } else { "http" };
            spans::request(method, route, scheme, request.uri().path(), request.headers())
        }
    }
}

/// Returns the method as a label. Unknown methods share one label, because clients can make up any number of them.
fn known(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::HEAD => "HEAD",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::PATCH => "PATCH",
        Method::DELETE => "DELETE",
        Method::OPTIONS => "OPTIONS",
        _ => "other",
    }
}
