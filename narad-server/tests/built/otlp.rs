//! The built binary with an OTLP collector that works, and with several that fail.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use opentelemetry_proto::tonic::{
    common::v1::{KeyValue, any_value::Value},
    trace::v1::{Span, span::SpanKind},
};
use test_support::{
    real_broker::{Broker, Client, serve},
    receiver::{Manner, Received, Receiver},
};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const PARENT: &str = "b7ad6b7169203331";
const REFERENCE: &str = include_str!("../../../docs/reference/telemetry.md");

fn sending_to(endpoint: &str, data_dir: &std::path::Path) -> Command {
    let mut command = serve(data_dir);
    command
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint)
        .env("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")
        .env("OTEL_EXPORTER_OTLP_TIMEOUT", "2000")
        .env("OTEL_METRIC_EXPORT_INTERVAL", "500")
        .env("OTEL_BSP_SCHEDULE_DELAY", "50")
        .env("OTEL_LOGS_EXPORTER", "otlp")
        .env("OTEL_RESOURCE_ATTRIBUTES", "deployment.environment.name=a%20test")
        .env("NARAD_NODE_ID", "node-7");
    command
}

/// Starts a broker with the topic `t`.
async fn start(command: Command) -> (Broker, Client) {
    let broker = Broker::start_with(command).await;
    broker.create_topic("t").await;
    let client = broker.client("t");
    (broker, client)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn value(attributes: &[KeyValue], key: &str) -> Option<String> {
    let found = attributes.iter().find(|attribute| attribute.key == key)?;
    Some(match found.value.as_ref()?.value.as_ref()? {
        Value::StringValue(text) => text.clone(),
        Value::IntValue(number) => number.to_string(),
        other => format!("{other:?}"),
    })
}

fn of(span: &Span, key: &str) -> Option<String> {
    value(&span.attributes, key)
}

/// Waits, up to a time limit, until the received telemetry satisfies a condition.
async fn until(receiver: &Receiver, is_it: impl Fn(&Received) -> bool) -> Received {
    for _ in 0..1500 {
        let received = receiver.received();
        if is_it(&received) {
            return received;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let received = receiver.received();
    let names: Vec<_> = received.spans.iter().map(|span| span.name.as_str()).collect();
    panic!("it did not come: {names:?}, {} metrics, {} logs", received.metrics.len(), received.logs.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_messages_life_is_one_trace_with_its_commit() {
    let dir = tempfile::tempdir().unwrap();
    let receiver = Receiver::start(Manner::Takes).await.unwrap();
    let (broker, client) = start(sending_to(&format!("http://{}", receiver.addr), dir.path())).await;
    let produce = client.http.post(client.topic_url("/produce?partition=1&key=secret-key"));
    let produced = produce.header("traceparent", format!("00-{TRACE}-{PARENT}-01")).body("secret payload");
    assert_eq!(produced.send().await.unwrap().status(), 202);
    assert_eq!(client.http.get(client.topic_url("/consume?wait=10s")).send().await.unwrap().status(), 200);

    let topics = client.http.post(format!("{}/v1/topics", client.url));
    let created = topics.header("traceparent", format!("00-{TRACE}-{PARENT}-01")).body("{\"name\":\"u\"}");
    assert_eq!(created.send().await.unwrap().status(), 201);

    let received = until(&receiver, |received| {
        received.spans.iter().any(|span| span.name == "POST /v1/topics/{topic}/produce")
            && received.spans.iter().any(|span| span.name == "receive t")
            && received.metrics.iter().any(|metric| metric.name == "narad_messages_produced_total")
            && !received.logs.is_empty()
    })
    .await;

    let named = |name: &str| {
        let found = received.spans.iter().filter(|span| span.name == name).collect::<Vec<_>>();
        found
            .into_iter()
            .find(|span| hex(&span.trace_id) == TRACE)
            .unwrap_or_else(|| panic!("no {name} in the trace"))
    };
    let request = named("POST /v1/topics/{topic}/produce");
    assert_eq!(hex(&request.parent_span_id), PARENT);
    assert_eq!(of(request, "http.response.status_code").as_deref(), Some("202"));
    assert_eq!(of(request, "url.scheme").as_deref(), Some("http"));
    assert_eq!(of(request, "server.address").as_deref(), Some("127.0.0.1"));
    let kind_of = |name: &str| received.spans.iter().find(|span| span.name == name).unwrap().kind();
    assert_eq!((kind_of("send t"), kind_of("receive t")), (SpanKind::Producer, SpanKind::Consumer));
    let receive = received.spans.iter().find(|span| span.name == "receive t").unwrap();
    assert_eq!(of(receive, "messaging.narad.offset").as_deref(), Some("0"));
    assert!(received.logs.iter().all(|log| log.time_unix_nano > 0));
    let send = named("send t");
    assert_eq!(send.parent_span_id, request.span_id);
    for (key, expected) in [
        ("messaging.system", "narad"),
        ("messaging.destination.name", "t"),
        ("messaging.operation.name", "send"),
        ("messaging.operation.type", "send"),
        ("messaging.destination.partition.id", "1"),
        ("messaging.message.body.size", "14"),
        ("messaging.batch.message_count", "1"),
    ] {
        assert_eq!(of(send, key).as_deref(), Some(expected), "{key}");
    }
    let commit = named("commit t");
    assert_eq!(commit.parent_span_id, send.span_id);
    assert_eq!(of(commit, "messaging.narad.offset").as_deref(), Some("0"));
    assert_eq!(of(commit, "messaging.destination.partition.id").as_deref(), Some("1"));
    let durable = named("log.commit");
    assert_eq!(durable.parent_span_id, commit.span_id, "a commit for one caller lies below that caller");
    let steps: Vec<_> = durable.events.iter().map(|event| event.name.as_str()).collect();
    assert_eq!(steps, ["write", "fsync", "verify"]);
    assert_eq!(of(durable, "records").as_deref(), Some("1"));
    assert!(of(durable, "bytes").unwrap().parse::<u64>().unwrap() > 14);
    assert_eq!(of(durable, "codec").as_deref(), Some("none"));
    assert!(received.spans.iter().any(|span| span.name == "log.open"));

    let resource = |key: &str| value(&received.resource.attributes, key);
    assert_eq!(resource("service.name").as_deref(), Some("narad"));
    assert_eq!(resource("service.instance.id").as_deref(), Some("node-7"));
    assert_eq!(resource("deployment.environment.name").as_deref(), Some("a test"));
    let said = broker.said();
    let line = said.lines().find(|line| line.contains("topic created") && line.contains("topic=u")).unwrap();
    assert!(line.contains(&format!("trace_id={TRACE}")), "{line}");
    // Only this project's spans, without any message content.
    let known = |span: &Span| {
        let name = span.name.split(' ').next().unwrap();
        let is_plugin = ["codec.", "retention.", "sync.", "wake."].iter().any(|kind| name.starts_with(kind));
        is_plugin || REFERENCE.contains(&format!("`{name}")) || ["GET", "POST"].contains(&name)
    };
    let strange: Vec<_> = received.spans.iter().filter(|span| !known(span)).map(|span| &span.name).collect();
    assert!(strange.is_empty(), "{strange:?}");
    let everything = format!("{received:?}");
    assert!(!everything.contains("secret"), "keys and payloads stay where they are");
    assert!(broker.terminate().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_commit_and_its_producers_link_to_each_other() {
    let dir = tempfile::tempdir().unwrap();
    let receiver = Receiver::start(Manner::Takes).await.unwrap();
    let mut command = sending_to(&format!("http://{}", receiver.addr), dir.path());
    command.env("NARAD_STORAGE_SYNC", r#"{"name":"budget","fsyncs_per_second":25}"#);
    let (broker, client) = start(command).await;
    let produce = |_| {
        let request = client.http.post(client.topic_url("/produce")).body("payload");
        request.header("traceparent", format!("00-{TRACE}-{PARENT}-01")).send()
    };

    futures_util::future::try_join_all((0..16).map(produce)).await.unwrap();

    let is_shared = |span: &Span| span.name == "log.commit" && span.links.len() > 1;
    let sends = |received: &Received| received.spans.iter().filter(|span| span.name == "send t").count();
    let received =
        until(&receiver, |received| sends(received) == 16 && received.spans.iter().any(is_shared)).await;
    let commit = received.spans.iter().find(|span| is_shared(span)).unwrap();
    assert_eq!(of(commit, "records"), Some(commit.links.len().to_string()));
    for link in &commit.links {
        let caller = received.spans.iter().find(|span| span.span_id == link.span_id).unwrap();
        assert!(caller.links.iter().any(|back| back.span_id == commit.span_id), "{caller:?}");
    }
    assert!(commit.links.iter().any(|link| link.span_id == commit.parent_span_id));
    assert!(commit.links.iter().all(|link| hex(&link.trace_id) == TRACE));
    assert!(broker.terminate().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_settle_has_its_name_its_group_and_its_error() {
    let dir = tempfile::tempdir().unwrap();
    let receiver = Receiver::start(Manner::Takes).await.unwrap();
    let (broker, dead) = start(sending_to(&format!("http://{}", receiver.addr), dir.path())).await;
    let client = broker.client("u");
    let create =
        dead.http.post(format!("{}/v1/topics", client.url)).body(r#"{"name":"u","dead_letter":"t"}"#);
    assert_eq!(create.send().await.unwrap().status(), 201);
    assert_eq!(client.consume("?group=billing").await.status, 204);

    let mut url = String::new();
    for how in ["&extend=0", "&extend=1", "&reject=true", ""] {
        assert_eq!(client.produce("", "x").await.status, 202);
        let message: serde_json::Value =
            serde_json::from_str(&client.consume("?group=billing&wait=10s").await.body).unwrap();
        let handle = message["receipt_handle"].as_str().unwrap();
        url = client.topic_url(&format!("/ack?group=billing&receipt_handle={handle}{how}"));
        assert_eq!(client.http.post(&url).send().await.unwrap().status(), 204);
    }
    assert_eq!(client.http.post(&url).send().await.unwrap().status(), 410);
    assert!(broker.terminate().await.success());

    let spans = receiver.received().spans;
    let mut settles: Vec<_> = spans.iter().filter(|span| span.name == "settle u").collect();
    settles.sort_by_key(|span| span.start_time_unix_nano);
    let names: Vec<_> = settles.iter().map(|span| of(span, "messaging.operation.name").unwrap()).collect();
    assert_eq!(names, ["nack", "extend", "reject", "ack", "ack"]);
    let errors: Vec<_> =
        settles.iter().map(|span| of(span, "error.type").filter(|_| span.status.is_some())).collect();
    assert_eq!(errors, [None, None, None, None, Some("gone".to_owned())]);
    for span in spans.iter().filter(|span| ["settle u", "receive u"].contains(&&*span.name)) {
        assert_eq!(of(span, "messaging.consumer.group.name").as_deref(), Some("billing"));
    }
    for pair in spans.iter().flat_map(|span| &span.attributes) {
        if let Some(Value::StringValue(text)) = &pair.value.as_ref().unwrap().value {
            assert!(
                text.parse::<u64>().is_err() || pair.key == "messaging.destination.partition.id",
                "{pair:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conflict_and_an_unknown_method_have_their_own_names() {
    let dir = tempfile::tempdir().unwrap();
    let receiver = Receiver::start(Manner::Takes).await.unwrap();
    let (broker, client) = start(sending_to(&format!("http://{}", receiver.addr), dir.path())).await;

    let append = client.http.post(client.topic_url("/produce?partition=0&expected_offset=7")).body("x");
    assert_eq!(append.send().await.unwrap().status(), 409);
    let unknown = client.http.request("BREW".parse().unwrap(), format!("{}/nobodys", client.url));
    assert_eq!(unknown.send().await.unwrap().status(), 404);
    assert!(broker.terminate().await.success());

    let spans = receiver.received().spans;
    let named = |name: &str| spans.iter().find(|span| span.name == name).expect(name);
    assert_eq!(of(named("send t"), "error.type").as_deref(), Some("conflict"));
    assert_eq!(of(named("commit t"), "error.type").as_deref(), Some("conflict"));
    assert_eq!(of(named("other none"), "http.request.method").as_deref(), Some("_OTHER"));
    assert_eq!(of(named("other none"), "http.request.method_original").as_deref(), Some("BREW"));
    assert_eq!(of(named("other none"), "error.type"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_not_sampled_leaves_no_span() {
    let dir = tempfile::tempdir().unwrap();
    let receiver = Receiver::start(Manner::Takes).await.unwrap();
    let mut command = sending_to(&format!("http://{}", receiver.addr), dir.path());
    command.env("OTEL_TRACES_SAMPLER", "parentbased_traceidratio").env("OTEL_TRACES_SAMPLER_ARG", "0");
    let (broker, client) = start(command).await;
    let produce = |flags: &str, key: &str| {
        let request = client.http.post(client.topic_url("/produce")).header("idempotency-key", key).body("x");
        request.header("traceparent", format!("00-{TRACE}-{PARENT}-{flags}")).send()
    };

    assert_eq!(produce("00", "a").await.unwrap().status(), 202);
    assert_eq!(client.produce("", "x").await.status, 202);
    assert_eq!(client.consume("?wait=10s").await.status, 200);
    assert_eq!(produce("01", "b").await.unwrap().status(), 202);
    assert!(broker.terminate().await.success());

    let spans = receiver.received().spans;
    let is_of_request =
        |span: &&Span| ["POST", "GET", "send", "receive"].iter().any(|name| span.name.starts_with(name));
    let mut names: Vec<_> = spans.iter().filter(is_of_request).map(|span| &*span.name).collect();
    names.sort_unstable();
    assert_eq!(names, ["POST /v1/topics/{topic}/produce", "send t"]);
    assert!(spans.iter().any(|span| span.name == "log.commit" && hex(&span.trace_id) == TRACE));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ratio_is_applied_once_and_its_traces_are_whole() {
    let dir = tempfile::tempdir().unwrap();
    let receiver = Receiver::start(Manner::Takes).await.unwrap();
    let mut command = sending_to(&format!("http://{}", receiver.addr), dir.path());
    command.env("OTEL_TRACES_SAMPLER", "traceidratio").env("OTEL_TRACES_SAMPLER_ARG", "0.5");
    let (broker, client) = start(command).await;

    for _ in 0..800 {
        assert_eq!(client.produce("", "x").await.status, 202);
    }
    assert!(broker.terminate().await.success());

    let spans = receiver.received().spans;
    let count = |name: &str| spans.iter().filter(|span| span.name == name).count();
    // Seven standard deviations from a half, and eight from a quarter.
    assert!((300..500).contains(&count("send t")), "{}", count("send t"));
    assert_eq!(count("POST /v1/topics/{topic}/produce"), count("send t"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collector_that_refuses_hangs_or_is_not_there_costs_a_counter_and_nothing_else() {
    for case in ["refuses", "hangs", "is not there"] {
        let dir = tempfile::tempdir().unwrap();
        let endpoint = match case {
            "refuses" => format!("http://{}", Receiver::start(Manner::Refuses).await.unwrap().addr),
            "hangs" => format!("http://{}", Receiver::start(Manner::Hangs).await.unwrap().addr),
            // The port is bound but not listening, so connections are refused.
            _ => {
                let socket = tokio::net::TcpSocket::new_v4().unwrap();
                socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
                format!("http://{}", socket.local_addr().unwrap())
            }
        };
        let (broker, client) = start(sending_to(&endpoint, dir.path())).await;
        let producers: Vec<_> = (0..8)
            .map(|_| {
                let client = client.clone();
                tokio::spawn(async move {
                    for _ in 0..150 {
                        assert_eq!(client.produce("", "x").await.status, 202);
                    }
                })
            })
            .collect();
        for producer in producers {
            producer.await.unwrap();
        }
        let failures = |text: &str| {
            text.lines().any(|line| line.starts_with("narad_errors_total{component=\"telemetry\""))
        };
        let mut text = String::new();
        for _ in 0..1500 {
            text = client.get("/metrics").await.body;
            if failures(&text) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert!(failures(&text), "{case}: {text}");
        let said = broker.said();
        let lines = said.lines().filter(|line| line.contains("telemetry could not be delivered")).count();
        assert!(lines <= 3, "{case}: one line a minute for each signal, not {lines}:\n{said}");
        let asked = Instant::now();
        assert!(broker.terminate().await.success(), "{case}");
        let took = asked.elapsed();
        // The default of `http.shutdown_grace`, and a second.
        assert!(took < Duration::from_secs(11), "{case}: it took {took:?} to end");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn everything_goes_over_https_as_well() {
    use std::{collections::BTreeMap, sync::Arc};

    use axum::{Router, body::Bytes, extract::Path, http::HeaderMap, routing::post};
    use opentelemetry_proto::tonic::collector::{
        metrics::v1::ExportMetricsServiceRequest, trace::v1::ExportTraceServiceRequest,
    };
    use parking_lot::Mutex;
    use prost::Message as _;

    let dir = tempfile::tempdir().unwrap();
    let came = Arc::new(Mutex::new(BTreeMap::<String, Vec<Bytes>>::new()));
    let seen = Arc::clone(&came);
    let take = move |Path(signal): Path<String>, headers: HeaderMap, body: Bytes| {
        assert_eq!(headers["content-type"], "application/x-protobuf");
        assert_eq!(headers["x-tenant"], "a b");
        assert_eq!(headers["content-encoding"], "gzip");
        let mut plain = Vec::new();
        std::io::copy(&mut flate2::read::GzDecoder::new(&*body), &mut plain).unwrap();
        seen.lock().entry(signal).or_default().push(plain.into());
        async {}
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("https://{}", behind_tls(dir.path(), listener.local_addr().unwrap()).await);
    let routes = Router::new().route("/v1/{signal}", post(take));
    tokio::spawn(async move { axum::serve(listener, routes).await });

    let mut command = sending_to(&endpoint, &dir.path().join("data"));
    command
        .env("OTEL_EXPORTER_OTLP_CERTIFICATE", dir.path().join("collector.pem"))
        .env("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", dir.path().join("client.pem"))
        .env("OTEL_EXPORTER_OTLP_CLIENT_KEY", dir.path().join("client.key"))
        .env("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip")
        .env_remove("OTEL_EXPORTER_OTLP_PROTOCOL")
        .env("OTEL_EXPORTER_OTLP_HEADERS", "x-tenant=a%20b");
    let broker = Broker::start_with(command).await;
    broker.create_topic("t").await;
    assert_eq!(broker.client("t").produce("", "x").await.status, 202);
    let all = || {
        let came = came.lock();
        let spans = came.get("traces").into_iter().flatten().any(|body| {
            let request = ExportTraceServiceRequest::decode(body.clone()).unwrap();
            let scopes = request.resource_spans.iter().flat_map(|of| &of.scope_spans);
            scopes.flat_map(|scope| &scope.spans).any(|span| span.name == "commit t")
        });
        let series = came.get("metrics").into_iter().flatten().any(|body| {
            let request = ExportMetricsServiceRequest::decode(body.clone()).unwrap();
            let scopes = request.resource_metrics.iter().flat_map(|of| &of.scope_metrics);
            scopes.flat_map(|scope| &scope.metrics).any(|metric| metric.name == "narad_topics_total")
        });
        spans && series && came.contains_key("logs")
    };
    for _ in 0..1500 {
        if all() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(all(), "{:?}", came.lock().keys());
    assert!(broker.terminate().await.success());
}

/// Accepts TLS connections from the client whose certificate it writes, and passes on what they carry to `plain`. Returns its address.
async fn behind_tls(dir: &std::path::Path, plain: std::net::SocketAddr) -> std::net::SocketAddr {
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate =
        rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().self_signed(&key).unwrap();
    std::fs::write(dir.join("collector.pem"), format!("\u{feff}{}", certificate.pem())).unwrap();
    let client = rcgen::generate_simple_self_signed(["broker".to_owned()]).unwrap();
    std::fs::write(dir.join("client.pem"), client.cert.pem()).unwrap();
    std::fs::write(dir.join("client.key"), client.signing_key.serialize_pem()).unwrap();
    let clients = narad_tls::authorities(client.cert.pem().as_bytes()).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let provider = narad_tls::provider();
    let verifier =
        rustls::server::WebPkiClientVerifier::builder_with_provider(clients.into(), provider.clone());
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(vec![certificate.der().clone()], key)
        .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let acceptor = tokio_rustls::TlsAcceptor::from(std::sync::Arc::new(config));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (stream, acceptor) = (listener.accept().await.unwrap().0, acceptor.clone());
            tokio::spawn(async move {
                let mut secured = acceptor.accept(stream).await.unwrap();
                let mut plain = tokio::net::TcpStream::connect(plain).await.unwrap();
                _ = tokio::io::copy_bidirectional(&mut secured, &mut plain).await;
            });
        }
    });
    addr
}

#[tokio::test(flavor = "multi_thread")]
async fn everything_goes_over_tls_as_well() {
    let dir = tempfile::tempdir().unwrap();
    let receiver = Receiver::start(Manner::Takes).await.unwrap();
    let addr = behind_tls(dir.path(), receiver.addr).await;
    let mut command = sending_to(&format!("https://{addr}"), &dir.path().join("data"));
    command
        .env("OTEL_EXPORTER_OTLP_CERTIFICATE", dir.path().join("collector.pem"))
        .env("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", dir.path().join("client.pem"))
        .env("OTEL_EXPORTER_OTLP_CLIENT_KEY", dir.path().join("client.key"));
    let broker = Broker::start_with(command).await;
    broker.create_topic("t").await;
    until(&receiver, |received| !received.spans.is_empty() && !received.metrics.is_empty()).await;
    assert!(broker.terminate().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_that_cannot_be_used_is_said_and_the_broker_runs() {
    let dir = tempfile::tempdir().unwrap();
    let (broker, client) = start(sending_to("ftp://collector.example:4317", dir.path())).await;
    assert_eq!(client.produce("", "x").await.status, 202);
    assert!(broker.said().contains("is no address of a collector"), "{}", broker.said());
    assert!(broker.terminate().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_arrive_again_after_a_restart_of_the_collector() {
    use std::sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    };

    let dir = tempfile::tempdir().unwrap();
    let receiver = Receiver::start(Manner::Takes).await.unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let is_back = Arc::new(AtomicBool::new(false));
    let (passes, collector) = (Arc::clone(&is_back), receiver.addr);
    // Closes each connection until the collector is back.
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            if passes.load(Ordering::SeqCst) {
                let mut onward = tokio::net::TcpStream::connect(collector).await.unwrap();
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut stream, &mut onward).await });
            }
        }
    });
    let (broker, client) = start(sending_to(&endpoint, dir.path())).await;

    assert_eq!(client.produce("", "before a failure").await.status, 202);
    let begun = Instant::now();
    while !client.get("/metrics").await.body.contains("kind=\"export_traces\"") {
        assert!(begun.elapsed() < Duration::from_secs(30), "no attempt failed");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    is_back.store(true, Ordering::SeqCst);
    until(&receiver, |received| !received.metrics.is_empty()).await;
    assert_eq!(client.consume("?wait=10s").await.status, 200);

    until(&receiver, |received| received.spans.iter().any(|span| span.name == "receive t")).await;
    assert!(broker.terminate().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partial_success_over_http_is_reported() {
    use opentelemetry_proto::tonic::collector::metrics::v1::{
        ExportMetricsPartialSuccess, ExportMetricsServiceResponse,
    };

    let dir = tempfile::tempdir().unwrap();
    let part = ExportMetricsPartialSuccess { rejected_data_points: 3, error_message: "too old".to_owned() };
    let answer = prost::Message::encode_to_vec(&ExportMetricsServiceResponse { partial_success: Some(part) });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut command = sending_to(&format!("http://{}", listener.local_addr().unwrap()), dir.path());
    command.env("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf");
    let routes = axum::Router::new().fallback(move |_: axum::body::Bytes| std::future::ready(answer.clone()));
    tokio::spawn(async move { axum::serve(listener, routes).await });

    let broker = Broker::spawn(command).unwrap();

    let begun = Instant::now();
    while !broker.said().contains("3 were rejected: too old") {
        assert!(begun.elapsed() < Duration::from_secs(30), "{}", broker.said());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(broker.terminate().await.success());
}
