//! A request that waits says so. These tests watch spans while they are open, so they need no timing.

use std::{
    fmt::Debug,
    io::Write,
    net::{SocketAddr, TcpStream},
    sync::Arc,
    time::{Duration, Instant},
};

use narad_core::{
    internal::testkit::{CallKind, Fault, Gate, seed},
    testkit::SimDisk,
};
use narad_server::{
    broker::front_end::{Address, Section},
    serve::Builder,
};
use parking_lot::Mutex;
use serde_json::json;
use test_support::{
    clean_env,
    http_support::{Narad, answer, config},
};
use tracing::{
    Subscriber,
    field::Field,
    span::{Attributes, Id, Record},
};
use tracing_subscriber::{
    Layer,
    filter::Targets,
    layer::{Context, SubscriberExt},
    registry::LookupSpan,
};

use crate::{sim_cluster::clock, traces::alone::alone};

/// Each span so far, with the names from its root on, as in `receive t > open.wait`. A span that fails appears once
/// more, with its `error.type`.
#[derive(Clone, Default)]
struct Paths(Arc<Mutex<Vec<String>>>);

struct Path(String);

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Paths {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let span = context.span(id).unwrap();
        let mut path = span.name().to_owned();
        attributes.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "otel.name" {
                path = format!("{value:?}");
            }
        });
        if let Some(parent) = span.parent() {
            path = format!("{} > {path}", parent.extensions().get::<Path>().unwrap().0);
        }
        self.0.lock().push(path.clone());
        span.extensions_mut().insert(Path(path));
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        let span = context.span(id).unwrap();
        values.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "error.type" {
                self.0
                    .lock()
                    .push(format!("{} fails as {value:?}", span.extensions().get::<Path>().unwrap().0));
            }
        });
    }
}

impl Paths {
    /// Watches the spans that pass `filter`, in the whole process.
    fn watch(filter: &str) -> Self {
        let paths = Self::default();
        let filter: Targets = filter.parse().unwrap();
        let subscriber = tracing_subscriber::registry().with(paths.clone()).with(filter);
        tracing::subscriber::set_global_default(subscriber).unwrap();
        paths
    }

    /// Waits for a path with this end.
    async fn until(&self, end: &str) {
        let begun = Instant::now();
        while !self.0.lock().iter().any(|path| path.ends_with(end)) {
            assert!(begun.elapsed() < Duration::from_secs(30), "no {end} in {:#?}", self.0.lock());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

async fn start(disk: &SimDisk) -> Narad {
    let mut config = config("/data".as_ref());
    config.storage.prepare_segments = false;
    let mut sqs = narad_sqs::Settings::default();
    sqs.addr = Some(Address::loopback(0));
    let builder = Builder::new().unwrap().runtime(|runtime| runtime.disk = Arc::new(disk.process()));
    let server = Box::pin(builder.front_end(sqs.front_end().unwrap().unwrap()).start(config)).await.unwrap();
    Narad { server, client: clean_env::client(), dir: tempfile::tempdir().unwrap() }
}

/// Sends a request. Dropping the result resets the connection.
fn begin(addr: SocketAddr, head: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(addr).unwrap();
    rustix::net::sockopt::set_socket_linger(&stream, Some(Duration::ZERO)).unwrap();
    let request = format!("{head}\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

#[test]
fn a_repeat_waits_for_its_original_in_a_step() {
    alone(async {
        let paths = Paths::watch("narad=trace");
        let disk = SimDisk::with_clock(seed(), clock());
        let narad = start(&disk).await;
        narad.create("t").await;
        let produce = || {
            let request = narad.client.post(narad.url("/v1/topics/t/produce"));
            tokio::spawn(answer(request.header("idempotency-key", "k").body("x")))
        };
        let gate = Gate::new();
        disk.inject(Fault::hold(CallKind::SyncData, &gate).named("*.log").onwards());

        let requests = [produce(), produce()];

        paths.until("POST /v1/topics/{topic}/produce > repeat.wait").await;
        gate.open();
        for request in requests {
            request.await.unwrap().is(202);
        }
    });
}

#[test]
fn a_consume_tells_the_open_of_a_partition_from_the_wait_for_messages() {
    alone(async {
        let paths = Paths::watch("narad=trace");
        let narad = start(&SimDisk::with_clock(seed(), clock())).await;
        narad.create("t").await;

        narad.get("/v1/topics/t/consume?wait=5ms").await.is(204);

        paths.until("receive t > open.wait").await;
        paths.until("receive t > partition.open > log.open").await;
        paths.until("receive t > messages.wait").await;
    });
}

#[test]
fn a_request_whose_connection_breaks_is_cancelled() {
    alone(async {
        let paths = Paths::watch("narad=trace");
        let narad = start(&SimDisk::with_clock(seed(), clock())).await;
        let sqs = narad.server.front_ends().find(|(name, _)| name.eq_ignore_ascii_case("sqs")).unwrap().1;
        narad.create("t").await;
        let create =
            narad.client.post(format!("http://{sqs}/")).header("x-amz-target", "AmazonSQS.CreateQueue");
        let queue = answer(create.body(r#"{"QueueName":"q"}"#)).await.is(200).json();
        let receive = json!({"QueueUrl": queue["QueueUrl"], "WaitTimeSeconds": 20}).to_string();
        let clients = [
            begin(narad.server.addr(), "GET /v1/topics/t/consume?wait=20s HTTP/1.1", ""),
            begin(sqs, "POST / HTTP/1.1\r\nx-amz-target: AmazonSQS.ReceiveMessage", &receive),
        ];
        paths.until("receive t").await;
        paths.until("receive q").await;
        assert!(paths.0.lock().iter().all(|path| !path.contains("cancelled")));

        drop(clients);

        paths.until(r#"GET /v1/topics/{topic}/consume fails as "cancelled""#).await;
        paths.until(r#"POST fails as "cancelled""#).await;
    });
}

#[test]
fn a_subscriber_that_filters_requests_out_still_gets_the_messaging_spans() {
    alone(async {
        let paths = Paths::watch("narad_queue=debug");
        let narad = start(&SimDisk::with_clock(seed(), clock())).await;
        narad.create("t").await;

        narad.post("/v1/topics/t/produce", "x").await.is(202);

        paths.until("send t").await;
    });
}
