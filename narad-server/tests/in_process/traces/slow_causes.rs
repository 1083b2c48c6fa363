//! Makes each cause of a slow request slow in turn, under a load that is not traced. The span of that cause must cover
//! 90 % of the time for which it has held a traced request up.
//!
//! The test runs in real time, because spans do. A busy machine can lower a share, so such a case is repeated with a longer
//! time. A missing span is never repeated: a cause stays a little slow until the requests end, so even a late one meets it.

use std::{
    collections::BTreeSet,
    mem::replace,
    ops::Range,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::future::{OptionFuture, join_all};
use narad_bucket::testkit::{Faults, Limits, SimBucket};
use narad_core::{
    internal::{
        testkit::{CallKind, Fault, Gate, seed},
        trace::Scope,
    },
    testkit::SimDisk,
};
use narad_server::{
    broker::{
        Broker, Message, NewTopic, PartitionId, Session,
        front_end::{Address, Section},
    },
    config::{Config, OtlpProtocol},
    security::Caller,
    serve::{Builder, Server},
    telemetry,
};
use opentelemetry_proto::tonic::trace::v1::Span;
use serde_json::{Value, json};
use test_support::http_support::config;
use tokio::{task::JoinSet, time::sleep};

use crate::{
    sim_cluster::{Point, SimCluster, clock},
    traces::{
        alone::alone,
        brakes::{A_LITTLE, Brakes, PROBE},
        collector::{Collector, covered, reachable},
        probe::{CLIENT_SPAN, Probe, Request},
    },
};

/// For how long a cause is slow: at first, and in the repeats.
const TIMES_MS: [u64; 4] = [150, 450, 1350, 1800];
const PRODUCERS: usize = 6;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Slow {
    /// A method of [`Brakes`].
    Method(&'static str),
    Fsync,
    /// The fsync of the file `hwm`, in the first commit after a restart.
    Watermark,
    /// The hash of a stored user's password.
    Password,
    /// The measurement of a topic's size.
    Quota,
    /// The schema gets a large message.
    Schema,
    Bucket,
    /// The bucket of a node that has lost its disk.
    ColdBucket,
    OtherNode,
}

impl Slow {
    /// Returns true if the time depends on the processor.
    fn is_work(self) -> bool {
        matches!(self, Self::Schema | Self::Password)
    }
}

/// What is slow, the request that suffers, and the span that must say so.
type Case = (Slow, Request, &'static str);

const CASES: [Case; 19] = [
    (Slow::Password, Request::Password, "login"),
    (Slow::Method("authenticate"), Request::Token, "hook.authenticate in_process::traces::brakes::Brakes"),
    (Slow::Method("check"), Request::HttpProduce, "hook.check in_process::traces::brakes::Brakes"),
    (Slow::Quota, Request::Produce, "quota"),
    (Slow::Schema, Request::Produce, "schema"),
    (Slow::Method("commit_wait"), Request::Produces(3), "sync.wait brakes"),
    (Slow::Method("encode"), Request::Append, "codec.encode brakes"),
    (Slow::Method("decode"), Request::Consume, "codec.decode brakes"),
    (Slow::Method("wake"), Request::Append, "wake.wake brakes"),
    (Slow::Fsync, Request::HttpProduce, "fsync"),
    (Slow::Fsync, Request::SqsSend, "fsync"),
    (Slow::Watermark, Request::Append, "fsync"),
    (Slow::Fsync, Request::Produces(3), "fsync"),
    (Slow::Fsync, Request::Append, "fsync"),
    (Slow::Fsync, Request::Reject, "fsync"),
    (Slow::Bucket, Request::Produces(3), "bucket.wait"),
    (Slow::Bucket, Request::Append, "bucket.wait"),
    (Slow::ColdBucket, Request::Consume, "bucket.read"),
    (Slow::OtherNode, Request::Produce, "call store"),
];

#[test]
fn the_span_of_a_slow_cause_covers_nine_tenths_of_the_added_time() {
    alone(async {
        let collector = Collector::start().await;
        let rig = Box::pin(Rig::start(&collector)).await;
        let mut missed = CASES.to_vec();

        for time in TIMES_MS.map(Duration::from_millis) {
            let mut trials = Vec::new();
            for &case in &missed {
                trials.push(Box::pin(rig.try_out(case, time)).await);
            }
            let last = format!("the end of {time:?}");
            drop(tracing::debug_span!(target: "narad_test", "last", otel.name = last));
            let has_last = |spans: &[Span]| spans.iter().any(|span| span.name == last);
            let spans = collector
                .spans_when(|spans| has_last(spans) && trials.iter().all(|trial| trial.has_its_span(spans)))
                .await;

            let missing = trials.iter().filter(|trial| !trial.has_its_span(&spans));
            let missing: Vec<_> = missing.map(|trial| (trial.case, trial.names(&spans))).collect();
            assert!(missing.is_empty(), "these cases lack their span: {missing:#?}");
            missed =
                trials.iter().filter(|trial| !trial.is_explained(&spans)).map(|trial| trial.case).collect();
            if missed.is_empty() {
                break;
            }
        }

        assert_eq!(missed, []);
    });
}

/// One run of a case.
struct Trial {
    case: Case,
    traces: Vec<u128>,
    /// When the cause was slow, in nanoseconds since 1970.
    slow: Range<u64>,
    time: Duration,
}

impl Trial {
    fn has_its_span(&self, spans: &[Span]) -> bool {
        self.traces.iter().all(|&trace| {
            let found = reachable(spans, trace);
            request_of(&found).is_some() && found.iter().any(|span| span.name == self.case.2)
        })
    }

    fn names<'a>(&self, spans: &'a [Span]) -> BTreeSet<&'a str> {
        self.traces.iter().flat_map(|&trace| reachable(spans, trace)).map(|span| &*span.name).collect()
    }

    fn is_explained(&self, spans: &[Span]) -> bool {
        self.traces.iter().all(|&trace| {
            let found = reachable(spans, trace);
            let request = request_of(&found).unwrap();
            let added = request.start_time_unix_nano.max(self.slow.start)
                ..request.end_time_unix_nano.min(self.slow.end);
            let length = Duration::from_nanos(added.end.saturating_sub(added.start));
            let right = found.iter().copied().filter(|span| span.name == self.case.2);
            let share = Duration::from_nanos(covered(right, &added)).div_duration_f64(length);
            println!("{:?}: {:.1} % of {length:.0?}", self.case, 100.0 * share);
            share >= 0.9 && (length >= self.time / 3 || self.case.0.is_work())
        })
    }
}

fn request_of<'a>(spans: &[&'a Span]) -> Option<&'a Span> {
    spans.iter().copied().find(|span| span.parent_span_id == CLIENT_SPAN.to_be_bytes())
}

/// A custom broker with brakes, and a cluster of two nodes with a bucket.
struct Rig {
    brakes: Brakes,
    disk: SimDisk,
    server: Server,
    cluster: SimCluster,
    numbers: AtomicU64,
    _telemetry: telemetry::Telemetry,
}

impl Rig {
    async fn start(collector: &Collector) -> Self {
        let mut config = config("/data".as_ref());
        config.storage.prepare_segments = false;
        config.log.level = "off".to_owned();
        config.telemetry.otlp_endpoint = Some(format!("http://{}", collector.addr));
        config.telemetry.otlp_protocol = Some(OtlpProtocol::Grpc);
        let _telemetry = telemetry::start(&config);

        let cluster = cluster(config.clone(), 2, &["a", "b"]).await;

        let brakes = Brakes::default();
        let disk = SimDisk::with_clock(seed(), clock());
        config.storage.sync = json!("brakes");
        config.storage.wake = json!("brakes");
        let builder = brakes.builder().runtime(|runtime| runtime.disk = Arc::new(disk.process()));
        let mut sqs = narad_sqs::Settings::default();
        sqs.addr = Some(Address::loopback(0));
        let server = builder.front_end(sqs.front_end().unwrap().unwrap()).start(config).await.unwrap();
        Self { brakes, disk, server, cluster, numbers: AtomicU64::new(1), _telemetry }
    }

    fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    async fn try_out(&self, case @ (slow, request, _): Case, time: Duration) -> Trial {
        let own = format!("t{}", self.number());
        let restarted =
            OptionFuture::from((slow == Slow::Watermark).then(|| Box::pin(self.restart(&own)))).await;
        let replaced =
            OptionFuture::from((slow == Slow::ColdBucket).then(|| Box::pin(self.replace_node(&own)))).await;
        let cluster = replaced.as_ref().unwrap_or(&self.cluster);
        let broker = match slow {
            Slow::Bucket | Slow::ColdBucket | Slow::OtherNode => {
                &cluster.nodes.values().next().unwrap().broker
            }
            _ => restarted.as_ref().unwrap_or(&self.server).broker(),
        };
        let session = broker.session(Caller::anybody());
        let (loaded, partition) = self.create(&session, slow, json!({})).await;
        let topic = match (slow, request) {
            (Slow::Watermark | Slow::ColdBucket, _) | (_, Request::SqsSend) => own,
            (Slow::Quota, _) => self.create(&session, slow, json!({"max_bytes": 1 << 30})).await.0,
            // A commit is only direct, and so encodes, while its partition has no other one in the journal's queue.
            (Slow::Method("encode"), _) => self.create(&session, slow, json!({})).await.0,
            (Slow::Schema, _) => self.create_with_schema(&session).await,
            (_, Request::Consume | Request::Reject) => {
                self.create(&session, slow, json!({"dead_letter": loaded})).await.0
            }
            _ => loaded.clone(),
        };
        let mut probe = Probe::new(broker, &self.server, request, topic, partition);
        match slow {
            Slow::Schema => probe.make_large(250 * time.as_millis() as usize),
            Slow::ColdBucket => {}
            Slow::Method("encode" | "decode") => {
                probe.make_direct();
                probe.prepare().await;
            }
            _ => probe.prepare().await,
        }
        let load = load(&session, &loaded, partition).await;

        let slowing = self.slow_down(slow, time, &cluster.bucket);
        let began = now();
        let count = if let Request::Produces(count) = request { count } else { 1 };
        let traces: Vec<u128> = (0..count).map(|_| self.number().into()).collect();
        let probes = async {
            // The load runs into the cause first, so the probes also wait for commits that are not theirs.
            sleep(time / 5).await;
            join_all(traces.iter().map(|&trace| tokio::spawn(probe.clone().send(trace)))).await
        };
        tokio::select! {
            sent = probes => sent.into_iter().for_each(Result::unwrap),
            () = slowing => unreachable!(),
        }
        let ended = if slow.is_work() { now() } else { began + time.as_nanos() as u64 };

        self.brakes.release();
        self.disk.clear_faults();
        cluster.bucket.set_limits(Limits::default());
        drop(load);
        if let Some(server) = restarted {
            server.shutdown().await.unwrap();
        }
        if let Some(mut cluster) = replaced {
            cluster.stop("c").await;
        }
        Trial { case, traces, slow: began..ended, time }
    }

    /// Creates a topic. Returns its name and a partition, which in the cluster is at the node `b`.
    async fn create(&self, session: &Session, slow: Slow, mut settings: Value) -> (String, PartitionId) {
        let name = format!("t{}", self.number());
        let in_cluster = matches!(slow, Slow::Bucket | Slow::OtherNode);
        settings["partitions"] = json!(2);
        if !in_cluster && !matches!(slow, Slow::Watermark | Slow::ColdBucket) {
            settings["codec"] = json!("brakes");
        }
        let new = NewTopic {
            name: name.clone(),
            settings: serde_json::from_value(settings).unwrap(),
            ..NewTopic::default()
        };
        if !in_cluster {
            session.create_topic(new).await.unwrap();
            return (name, PartitionId(0));
        }
        let topic = session.create_topic(NewTopic { spread: Some(true), ..new }).await.unwrap();
        let shard = self.cluster.owners().iter().position(|owner| *owner == "b").unwrap();
        (name, topic.partitions_in(shard as u32).next().unwrap())
    }

    async fn create_with_schema(&self, session: &Session) -> String {
        let name = format!("t{}", self.number());
        let schema = json!({"type": "array", "items": {"type": "integer", "minimum": 0, "multipleOf": 1}});
        session
            .create_topic(NewTopic {
                name: name.clone(),
                schema: Some(schema.to_string()),
                ..NewTopic::default()
            })
            .await
            .unwrap();
        name
    }

    /// Starts a broker whose topic has messages, and was closed cleanly.
    async fn restart(&self, topic: &str) -> Server {
        let mut config = config(format!("/{topic}").as_ref());
        config.storage.prepare_segments = false;
        let start = || {
            let builder =
                Builder::new().unwrap().runtime(|runtime| runtime.disk = Arc::new(self.disk.process()));
            Box::pin(builder.start(config.clone()))
        };
        let server = start().await.unwrap();
        fill(server.broker(), topic).await;
        server.shutdown().await.unwrap();
        start().await.unwrap()
    }

    /// Starts a node whose topic has messages, which only the bucket has.
    async fn replace_node(&self, topic: &str) -> SimCluster {
        let mut cluster = cluster(self.cluster.config.clone(), 1, &["c"]).await;
        fill(&cluster.nodes["c"].broker, topic).await;
        cluster.stop("c").await;
        cluster.disks.remove("c");
        cluster.start(&["c"]).await;
        cluster.settle().await;
        cluster
    }

    /// Makes a cause slow at once, for `time`. The future keeps it a little slow after that, and never ends.
    fn slow_down(&self, slow: Slow, time: Duration, bucket: &SimBucket) -> impl Future<Output = ()> {
        let mut gate = self.hold_disk(slow);
        let mut snare = None;
        match slow {
            Slow::Method(method) => self.brakes.slow_down(method, time),
            Slow::Bucket | Slow::ColdBucket => bucket.set_limits(latency(time)),
            Slow::OtherNode => snare = Some(self.cluster.snares.set(Point::Before(PROBE))),
            _ => {}
        }
        let over = sleep(time);
        async move {
            let held = OptionFuture::from(snare).await;
            over.await;
            drop(held);
            if matches!(slow, Slow::Bucket | Slow::ColdBucket) {
                bucket.set_limits(latency(A_LITTLE));
            }
            loop {
                let next = self.hold_disk(slow);
                sleep(A_LITTLE).await;
                drop(replace(&mut gate, next));
            }
        }
    }

    /// Holds the calls of the disk that are `slow`, from now on. Calls that are held already stay at their gate.
    fn hold_disk(&self, slow: Slow) -> Held {
        let gate = Gate::new();
        let hold = |kind| Fault::hold(kind, &gate).onwards();
        let faults = match slow {
            Slow::Fsync => vec![hold(CallKind::SyncData).named("*.log")],
            Slow::Watermark => vec![hold(CallKind::SyncData).named("*hwm")],
            Slow::Quota => [CallKind::List, CallKind::Metadata, CallKind::Open].map(hold).into(),
            _ => Vec::new(),
        };
        self.disk.clear_faults();
        faults.into_iter().for_each(|fault| _ = self.disk.inject(fault));
        Held(gate)
    }
}

/// Opens its gate when it is dropped.
struct Held(Gate);

impl Drop for Held {
    fn drop(&mut self) {
        self.0.open();
    }
}

fn latency(time: Duration) -> Limits {
    let mut limits = Limits::default();
    limits.latency = time;
    limits
}

async fn cluster(config: Config, shards: u32, nodes: &[&'static str]) -> SimCluster {
    let mut cluster = SimCluster::new(seed(), clock(), SimBucket::new(seed(), Faults::default()), config);
    cluster.etcd.keep_leases();
    cluster.options.shards = shards;
    for &node in nodes {
        cluster.start(&[node]).await;
    }
    cluster.settle().await;
    cluster
}

/// Creates a topic with one partition. Its first messages fill a segment, which an open does not read.
async fn fill(broker: &Broker, topic: &str) {
    let session = broker.session(Caller::anybody());
    let settings =
        serde_json::from_value(json!({"partitions": 1, "retention": {"name": "size", "max": "8MiB"}}))
            .unwrap();
    session.create_topic(NewTopic { name: topic.to_owned(), settings, ..NewTopic::default() }).await.unwrap();
    for bytes in [600 << 10, 600 << 10, 1] {
        let message = Message { payload: vec![0; bytes].into(), ..Message::default() };
        session.producer(topic).unwrap().append(PartitionId(0), vec![message]).await.unwrap();
    }
}

/// Starts producers that are not traced. They end when the result is dropped.
async fn load(session: &Session, topic: &str, partition: PartitionId) -> JoinSet<()> {
    let produce = async |session: &Session, topic: &str, partition| {
        let message = Message { payload: "load".into(), partition: Some(partition), ..Message::default() };
        let producer = session.producer(topic).unwrap();
        Scope::of_request(tracing::Span::none()).run(pin!(producer.produce(message))).await.unwrap();
    };
    produce(session, topic, partition).await;
    let producer = |_| {
        let session = session.clone();
        let topic = topic.to_owned();
        async move {
            loop {
                produce(&session, &topic, partition).await;
                sleep(Duration::from_millis(2)).await;
            }
        }
    };
    (0..PRODUCERS).map(producer).collect()
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos() as u64
}
