//! Makes each cause of a slow request slow in turn, under a load that is not traced. The span of that cause must cover
//! 90 % of the time for which it has held a traced request up.
//!
//! The test runs in real time, because spans do. A case that misses is repeated with a longer time, so that a busy
//! machine does not fail it.

use std::{
    env,
    ops::Range,
    pin::pin,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use axum::http::HeaderMap;
use futures_util::future::join_all;
use narad_bucket::testkit::{Faults, Limits, SimBucket};
use narad_core::{
    internal::trace::Scope,
    testkit::{CallKind, Fault, Gate, SimDisk, seed},
};
use narad_server::{
    broker::{Broker, Consume, Message, NewTopic, PartitionId, Session},
    security::Caller,
    telemetry,
};
use opentelemetry_proto::tonic::trace::v1::Span;
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::sleep};

use crate::{
    brakes::{Brakes, PROBE},
    collector::{Collector, ROTEL, covered, reachable},
    http_support::config,
    sim_cluster::{PATIENCE, Point, SimCluster, clock},
};

/// For how long a cause is slow: at first, and in the repeats.
const TIMES_MS: [u64; 4] = [150, 450, 1350, 1800];
const PRODUCERS: usize = 6;
const ALONE: &str = "NARAD_TEST_ALONE";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Slow {
    /// A method of [`Brakes`].
    Method(&'static str),
    Fsync,
    /// The measurement of a topic's size.
    Quota,
    /// The schema gets a large message.
    Schema,
    Bucket,
    OtherNode,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Request {
    LogIn,
    Produce,
    /// So many traced produces at once, which share a commit.
    Produces(usize),
    Append,
    Consume,
    Reject,
}

/// What is slow, the request that suffers, and the span that must say so.
type Case = (Slow, Request, &'static str);

const CASES: [Case; 16] = [
    (Slow::Method("authenticate"), Request::LogIn, "login"),
    (Slow::Method("authenticate"), Request::LogIn, "hook.authenticate traces::brakes::Brakes"),
    (Slow::Method("check"), Request::Produce, "hook.check traces::brakes::Brakes"),
    (Slow::Quota, Request::Produce, "quota"),
    (Slow::Schema, Request::Produce, "schema"),
    (Slow::Method("commit_wait"), Request::Produces(3), "sync.wait brakes"),
    (Slow::Method("encode"), Request::Append, "codec.encode brakes"),
    (Slow::Method("decode"), Request::Consume, "codec.decode brakes"),
    (Slow::Method("wake"), Request::Append, "wake.wake brakes"),
    (Slow::Fsync, Request::Produce, "fsync"),
    (Slow::Fsync, Request::Produces(3), "fsync"),
    (Slow::Fsync, Request::Append, "fsync"),
    (Slow::Fsync, Request::Reject, "fsync"),
    (Slow::Bucket, Request::Produces(3), "bucket.wait"),
    (Slow::Bucket, Request::Append, "bucket.wait"),
    (Slow::OtherNode, Request::Produce, "call store"),
];

#[test]
fn the_span_of_a_slow_cause_covers_nine_tenths_of_the_added_time() {
    if env::var_os(ALONE).is_none() {
        return run_alone();
    }
    tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_all().build().unwrap().block_on(
        async {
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
                let spans = collector.spans_up_to(&last).await;
                missed = trials
                    .iter()
                    .filter(|trial| !trial.is_explained(&spans))
                    .map(|trial| trial.case)
                    .collect();
                if missed.is_empty() {
                    break;
                }
            }

            assert_eq!(missed, []);
        },
    );
}

/// Runs the test in a process of its own, because it sets the subscriber and the sampler of the process.
fn run_alone() {
    let mut command = Command::new(env::current_exe().unwrap());
    command
        .args([std::thread::current().name().unwrap(), "--exact", "--nocapture"])
        .env_clear()
        .env(ALONE, "1");
    command.envs(env::vars_os().filter(|(name, _)| name == ROTEL || name == "NARAD_SEED"));
    let output = command.output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    print!("{report}");
    assert!(report.contains(" 1 passed;"), "{}", String::from_utf8_lossy(&output.stderr));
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
    fn is_explained(&self, spans: &[Span]) -> bool {
        self.traces.iter().all(|&trace| {
            let found = reachable(spans, trace);
            let Some(request) = found.iter().find(|span| span.name == "POST /probe") else { return false };
            let added = request.start_time_unix_nano.max(self.slow.start)
                ..request.end_time_unix_nano.min(self.slow.end);
            let length = Duration::from_nanos(added.end.saturating_sub(added.start));
            let right = found.iter().copied().filter(|span| span.name == self.case.2);
            let share = Duration::from_nanos(covered(right, &added)).div_duration_f64(length);
            println!("{:?}: {:.1} % of {length:.0?}", self.case, 100.0 * share);
            // How long a schema takes depends on the processor.
            share >= 0.9 && (length >= self.time / 3 || self.case.0 == Slow::Schema)
        })
    }
}

/// A custom broker with brakes, and a cluster of two nodes with a bucket.
struct Rig {
    brakes: Brakes,
    disk: SimDisk,
    server: narad_server::serve::Server,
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
        let _telemetry = telemetry::start(&config);

        let mut cluster =
            SimCluster::new(seed(), clock(), SimBucket::new(seed(), Faults::default()), config.clone());
        cluster.etcd.keep_leases();
        cluster.options.shards = 2;
        cluster.start(&["a"]).await;
        cluster.start(&["b"]).await;
        cluster.settle().await;

        let brakes = Brakes::default();
        let disk = SimDisk::with_clock(seed(), clock());
        config.storage.sync = json!("brakes");
        config.storage.wake = json!("brakes");
        let builder = brakes.builder().runtime(|runtime| runtime.disk = Arc::new(disk.process()));
        let server = builder.start(config).await.unwrap();
        Self { brakes, disk, server, cluster, numbers: AtomicU64::new(1), _telemetry }
    }

    fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    async fn try_out(&self, case @ (slow, request, _): Case, time: Duration) -> Trial {
        let broker = match slow {
            Slow::Bucket | Slow::OtherNode => &self.cluster.nodes["a"].broker,
            _ => self.server.broker(),
        };
        let session = broker.session(Caller::anybody());
        let (loaded, partition) = self.create(&session, slow, json!({})).await;
        let topic = match (slow, request) {
            (Slow::Quota, _) => self.create(&session, slow, json!({"max_bytes": 1 << 30})).await.0,
            (Slow::Schema, _) => self.create_with_schema(&session).await,
            (_, Request::Consume | Request::Reject) => {
                self.create(&session, slow, json!({"dead_letter": loaded})).await.0
            }
            _ => loaded.clone(),
        };
        let probe = Probe::prepare(broker, topic, partition, case, time).await;
        let load = load(&session, &loaded, partition).await;

        let began = now();
        let release = self.slow_down(slow, time);
        let count = if let Request::Produces(count) = request { count } else { 1 };
        let traces: Vec<u128> = (0..count).map(|_| self.number().into()).collect();
        let probes = async {
            // The load runs into the cause first, so the probes also wait for commits that are not theirs.
            sleep(time / 5).await;
            join_all(traces.iter().map(|&trace| tokio::spawn(probe.clone().send(trace)))).await
        };
        let (ended, sent) = tokio::join!(release, probes);
        sent.into_iter().for_each(Result::unwrap);
        drop(load);

        Trial { case, traces, slow: began..if slow == Slow::Schema { now() } else { ended }, time }
    }

    /// Creates a topic. Returns its name and a partition, which in the cluster is at the node `b`.
    async fn create(&self, session: &Session, slow: Slow, mut settings: Value) -> (String, PartitionId) {
        let name = format!("t{}", self.number());
        let in_cluster = matches!(slow, Slow::Bucket | Slow::OtherNode);
        settings["partitions"] = json!(2);
        if !in_cluster {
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
        let topic = session.create_spread_topic(new).await.unwrap();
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

    /// Makes a cause slow at once. The future ends that after `time`, and returns when.
    fn slow_down(&self, slow: Slow, time: Duration) -> impl Future<Output = u64> {
        let gate = Gate::new();
        let mut snare = None;
        match slow {
            Slow::Method(method) => self.brakes.slow_down(method, time),
            Slow::Fsync => {
                _ = self.disk.inject(Fault::hold(CallKind::SyncData, &gate).named("*.log").onwards())
            }
            Slow::Quota => {
                for kind in [CallKind::List, CallKind::Metadata, CallKind::Open] {
                    self.disk.inject(Fault::hold(kind, &gate).onwards());
                }
            }
            Slow::Schema => {}
            Slow::Bucket => self.cluster.bucket.set_limits(Limits::of_a_cloud(time)),
            Slow::OtherNode => snare = Some(self.cluster.snares.set(Point::Before(PROBE))),
        }
        let end = now() + time.as_nanos() as u64;
        let over = sleep(time);
        async move {
            let _held = match snare {
                Some(caught) => Some(caught.await),
                None => None,
            };
            over.await;
            gate.open();
            self.disk.clear_faults();
            self.cluster.bucket.set_limits(Limits::default());
            end
        }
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

/// A traced request.
#[derive(Clone)]
struct Probe {
    broker: Broker,
    topic: String,
    request: Request,
    message: Message,
    leases: Vec<narad_server::broker::Receipt>,
    is_refused: bool,
}

impl Probe {
    async fn prepare(
        broker: &Broker,
        topic: String,
        partition: PartitionId,
        case: Case,
        time: Duration,
    ) -> Self {
        let (slow, request, _) = case;
        let is_refused = slow == Slow::Schema;
        // The schema refuses the last item, so nothing else happens to this message.
        let payload = if is_refused {
            format!("[{}-1]", "1,".repeat(250 * time.as_millis() as usize))
        } else {
            PROBE.to_owned()
        };
        let message = Message { payload: payload.into(), partition: Some(partition), ..Message::default() };
        let session = broker.session(Caller::anybody());
        if matches!(request, Request::Consume | Request::Reject) {
            session.producer(&topic).unwrap().append(partition, vec![message.clone()]).await.unwrap();
        }
        let mut leases = Vec::new();
        if request == Request::Reject {
            let got = session.consumer(&topic).unwrap().consume(waiting()).await.unwrap();
            leases.push(got[0].receipt);
        }
        Self { broker: broker.clone(), topic, request, message, leases, is_refused }
    }

    /// Makes the request in the span that HTTP would give it.
    async fn send(self, trace: u128) {
        let Self { broker, topic, request, message, leases, is_refused } = self;
        let mut headers = HeaderMap::new();
        headers.insert("traceparent", format!("00-{trace:032x}-{:016x}-01", 1).parse().unwrap());
        let span = narad_http::spans::request("POST", Some("/probe"), "http", "/probe", &headers);
        let work = Box::pin(async {
            let session = broker.session(Caller::anybody());
            let producer = session.producer(&topic).unwrap();
            let consumer = session.consumer(&topic).unwrap();
            match request {
                Request::LogIn => {
                    assert!(broker.authenticate_token(&"token".into()).await.unwrap().is_some())
                }
                Request::Produce | Request::Produces(_) => {
                    assert_eq!(producer.produce(message).await.is_err(), is_refused)
                }
                Request::Append => {
                    _ = producer.append(message.partition.unwrap(), vec![message]).await.unwrap()
                }
                Request::Consume => assert_eq!(consumer.consume(waiting()).await.unwrap().len(), 1),
                Request::Reject => consumer.reject(leases[0], None).await.unwrap(),
            }
        });
        Scope::of_request(span).run(work).await;
    }
}

fn waiting() -> Consume {
    Consume { wait: PATIENCE, ..Consume::default() }
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos() as u64
}
