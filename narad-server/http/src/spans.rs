//! Creates tracing spans for requests. Their names follow OpenTelemetry's conventions for HTTP.

use axum::http::{HeaderMap, header::HOST};
use narad_produce_log::spans;
use opentelemetry::{
    Context,
    trace::{SpanContext, TraceContextExt},
};
use tracing::{Span, field::Empty};
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// Creates the span of a request. It belongs to the trace that the request's `traceparent` names, if there is one. If
/// the `route` is not known yet, [`routed`] adds it later.
pub fn request(
    method: &'static str,
    route: Option<&str>,
    scheme: &str,
    path: &str,
    headers: &HeaderMap,
) -> Span {
    let span = tracing::debug_span!(
        parent: None,
        "request",
        otel.name = Empty,
        otel.kind = "server",
        otel.status_code = Empty,
        http.request.method = method,
        http.route = Empty,
        server.address = Empty,
        url.scheme = scheme,
        url.path = path,
        http.response.status_code = Empty,
    );
    if !span.is_disabled() {
        if let Some(host) = headers.get(HOST).and_then(|host| host.to_str().ok()) {
            let address = host.rsplit_once(':').filter(|(_, port)| !port.ends_with(']'));
            span.record("server.address", address.map_or(host, |(address, _)| address));
        }
        if let Some(route) = route {
            span.record("otel.name", format!("{method} {route}").as_str());
            span.record("http.route", route);
        }
        if let Some(parent) = parent(headers) {
            // This fails only for a span that has begun already.
            let _ = span.set_parent(Context::new().with_remote_span_context(parent));
        }
    }
    span
}

/// Adds the `route` of a running request, if [`request`] did not know it.
pub fn routed(span: &Span, method: &'static str, route: &str) {
    if !span.is_disabled() {
        // Once a span has begun, its name is no longer a field.
        span.context().span().update_name(format!("{method} {route}"));
        span.record("http.route", route);
    }
}

/// Records the status of the answer.
pub fn answered(span: &Span, status: u16) {
    if span.is_disabled() {
        return;
    }
    span.record("http.response.status_code", status);
    if status >= 500 {
        span.record("otel.status_code", "ERROR");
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
