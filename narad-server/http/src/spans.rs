//! Creates tracing spans for requests. Their names follow OpenTelemetry's conventions for HTTP.

use axum::http::{HeaderMap, header::HOST};
use narad_queue::{incoming, spans};
use opentelemetry::trace::{SpanContext, TraceContextExt};
use tracing::{Level, Span, field::Empty, level_filters::LevelFilter};
use tracing_opentelemetry::OpenTelemetrySpanExt;

pub use crate::call_span::CallSpan;

/// Creates the span of a request, which is disabled if the request is not sampled. It belongs to the trace that the
/// request's `traceparent` names, if there is one. If the `route` is not known yet, [`routed`] adds it later.
pub fn request(
    method: &'static str,
    route: Option<&str>,
    scheme: &str,
    path: &str,
    headers: &HeaderMap,
) -> Span {
    if LevelFilter::current() < Level::DEBUG {
        return Span::none();
    }
    incoming(parent(headers), || {
        let (address, port) = headers.get(HOST).and_then(|host| host.to_str().ok()).map(split_host).unzip();
        tracing::debug_span!(
            parent: None,
            "request",
            otel.name = %Name { method, route },
            otel.kind = "server",
            otel.status_code = Empty,
            http.request.method = if is_other(method) { "_OTHER" } else { method },
            http.request.method_original = Empty,
            http.route = route,
            server.address = address,
            server.port = port.flatten().map(i64::from),
            url.scheme = scheme,
            url.path = path,
            http.response.status_code = Empty,
            "error.type" = Empty,
        )
    })
}

/// Returns true if `method` stands for all unknown methods.
fn is_other(method: &str) -> bool {
    matches!(method, "other" | "_OTHER")
}

/// The name of a request's span.
struct Name<'a> {
    method: &'a str,
    route: Option<&'a str>,
}

impl std::fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if is_other(self.method) { "other" } else { self.method })?;
        self.route.map_or(Ok(()), |route| write!(f, " {route}"))
    }
}

/// Splits a `Host` header into its address and its port, if it has one.
fn split_host(host: &str) -> (&str, Option<u16>) {
    let parts = host.rsplit_once(':').filter(|(_, port)| !port.ends_with(']'));
    parts.map_or((host, None), |(address, port)| (address, port.parse().ok()))
}

/// Adds the `route` of a running request, if [`request`] did not know it.
pub fn routed(span: &Span, method: &'static str, route: &str) {
    if span.is_disabled() {
        return;
    }
    // The name of a span that has begun is no longer a field.
    span.context().span().update_name(Name { method, route: Some(route) }.to_string());
    span.record("http.route", route);
}

/// Records the status of the answer. By the conventions, only 500 and above are errors of a server.
pub fn answered(span: &Span, status: u16) {
    if span.is_disabled() {
        return;
    }
    span.record("http.response.status_code", i64::from(status));
    if status >= 500 {
        spans::failed(span, &status.to_string());
    }
}

/// Returns the parent that a request names; `None` if there is none or it is malformed.
fn parent(headers: &HeaderMap) -> Option<SpanContext> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    spans::remote(text("traceparent")?, text("tracestate"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(traceparent: &str) -> Option<SpanContext> {
        let mut headers = HeaderMap::new();
        headers.insert("traceparent", traceparent.parse().unwrap());
        parent(&headers)
    }

    #[test]
    fn a_host_has_an_address_and_may_have_a_port() {
        assert_eq!(split_host("broker:7942"), ("broker", Some(7942)));
        assert_eq!(split_host("[::1]:80"), ("[::1]", Some(80)));
        assert_eq!(split_host("[::1]"), ("[::1]", None));
        assert_eq!(split_host("broker:http"), ("broker", None));
    }

    #[test]
    fn a_traceparent_is_taken_as_the_standard_says_and_otherwise_left_alone() {
        let (trace, span) = ("0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331");
        let found = of(&format!("00-{trace}-{span}-01")).unwrap();
        assert_eq!(
            (found.trace_id().to_string().as_str(), found.span_id().to_string().as_str()),
            (trace, span)
        );
        assert!(found.is_sampled() && found.is_remote());
        assert!(!of(&format!("00-{trace}-{span}-00")).unwrap().is_sampled());
        assert!(of(&format!("cc-{trace}-{span}-01-what-comes-later")).is_some());
        for bad in [
            String::new(),
            "00".to_owned(),
            format!("ff-{trace}-{span}-01"),
            format!("00-{trace}-{span}-01-more"),
            format!("00-{}-{span}-01", "0".repeat(32)),
            format!("00-{trace}-{}-01", "0".repeat(16)),
            format!("00-{}-{span}-01", trace.to_uppercase()),
            format!("00-{trace}-{span}-1"),
            format!("00-{trace}{trace}-{span}-01"),
        ] {
            assert!(of(&bad).is_none(), "{bad}");
        }
    }
}
