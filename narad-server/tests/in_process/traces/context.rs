//! With the broker's exporter, custom routes and hooks find their trace in OpenTelemetry's current context,
//! and their own spans join it.

use axum::{Router, routing::get};
use narad_server::{
    broker::hooks::{Incoming, MessageCheck, Verdict},
    config::OtlpProtocol,
    serve::Builder,
    telemetry,
};
use opentelemetry::{Context, trace::TraceContextExt};
use test_support::{
    clean_env,
    http_support::{Narad, answer, config},
};
use tracing_opentelemetry::OpenTelemetrySpanExt;

use crate::traces::{alone::alone, collector::Collector};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

fn current_trace() -> String {
    let trace = Context::current().span().span_context().trace_id();
    let own = tracing::info_span!(target: "my_broker", "own");
    assert_eq!(own.context().span().span_context().trace_id(), trace);
    trace.to_string()
}

/// Refuses each message, with its trace as the reason.
struct TellsTrace;

impl MessageCheck for TellsTrace {
    fn check(&self, _: &Incoming<'_>) -> Verdict {
        Verdict::Refuse(current_trace())
    }
}

#[test]
fn a_route_and_a_hook_find_the_trace_of_their_request() {
    alone(async {
        let collector = Collector::start().await;
        let dir = tempfile::tempdir().unwrap();
        let mut config = config(dir.path());
        config.log.level = "off".to_owned();
        config.telemetry.otlp_endpoint = Some(format!("http://{}", collector.addr));
        config.telemetry.otlp_protocol = Some(OtlpProtocol::Grpc);
        let _telemetry = telemetry::start(&config);
        let route = get(async || {
            tokio::task::yield_now().await;
            current_trace()
        });
        let builder = Builder::new().unwrap().routes(|_| Router::new().route("/mine", route));
        let server = Box::pin(builder.message_check(TellsTrace).start(config)).await.unwrap();
        let narad = Narad { server, client: clean_env::client(), dir };
        narad.create("t").await;
        let parent = format!("00-{TRACE}-b7ad6b7169203331-01");

        let of_route = answer(narad.client.get(narad.url("/mine")).header("traceparent", &parent)).await;
        let produce = narad.client.post(narad.url("/v1/topics/t/produce")).body("x");
        let of_hook = answer(produce.header("traceparent", &parent)).await;

        assert_eq!(of_route.is(200).text, TRACE);
        assert!(of_hook.error(400).contains(TRACE), "{of_hook:?}");
        narad.stop().await;
    });
}
