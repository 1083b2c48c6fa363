//! A whole broker on the simulated disk and the manual clock, used through a session.

use std::{path::Path, sync::Arc, time::Duration};

use narad_broker::internal::Opening;
use narad_core::{
    clock::Clock,
    disk::Disk,
    internal::{
        metrics::series::Families,
        testkit::{CallKind, Failure, Fault, Gate, seed},
    },
    runtime::{Runtime, RuntimeOptions},
    testkit::{ManualClock, SimDisk, Survival},
};
use narad_server::broker::{
    Broker, Consume, DeliverTime, Delivery, GroupStart, IdempotencyKey, Message, NewTopic, PartitionId,
    PartitionReport, Readiness, Session, Settle, Topic, default_plugins, settings::BrokerSettings,
};
use serde_json::Value;
use tokio::time::Instant;

/// Longer than anything takes unless it is stuck.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);
pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const HOUR: Duration = Duration::from_secs(3600);
/// How long a message may stay in the journal alone.
pub(crate) const CHECKPOINT: Duration = Duration::from_secs(30);
/// The segments of the journal, as a fault names them.
pub(crate) const JOURNAL: &str = "journal/*.log";
/// How often retention runs.
pub(crate) const SWEEP: Duration = Duration::from_millis(5);

pub(crate) struct Simulated {
    pub(crate) disk: SimDisk,
    pub(crate) clock: ManualClock,
    pub(crate) broker: Broker,
    pub(crate) session: Session,
}

impl Simulated {
    pub(crate) async fn start() -> Self {
        let clock = ManualClock::new();
        Self::start_on(SimDisk::with_clock(seed(), Arc::new(clock.clone())), clock).await
    }

    pub(crate) async fn start_on(disk: SimDisk, clock: ManualClock) -> Self {
        Self::start_with(disk, clock, |_| ()).await
    }

    pub(crate) async fn start_with(
        disk: SimDisk,
        clock: ManualClock,
        change: impl FnOnce(&mut BrokerSettings),
    ) -> Self {
        Self::start_sweeping(disk, clock, SWEEP, change).await
    }

    pub(crate) async fn start_sweeping(
        disk: SimDisk,
        clock: ManualClock,
        interval: Duration,
        change: impl FnOnce(&mut BrokerSettings),
    ) -> Self {
        let mut settings = BrokerSettings::from(&test_support::http_support::config(Path::new("/data")));
        change(&mut settings);
        let broker = Opening::default()
            .adjust(|options| {
                (options.sweep_interval, options.cold_walk) = (interval, Some(interval));
            })
            .open(runtime(&disk, &clock), default_plugins().unwrap(), settings);
        let broker = broker.await.unwrap();
        until(async || matches!(broker.readiness().await, Readiness::Ready { .. })).await;
        Self { disk, clock, session: crate::broker::session(&broker), broker }
    }

    pub(crate) async fn stop(self) -> (SimDisk, ManualClock) {
        self.broker.close(PATIENCE).await.unwrap();
        (self.disk, self.clock)
    }

    /// Like [`stop`](Self::stop), and removes the file `reached`. A log that loses its end then gives those offsets again.
    pub(crate) async fn stop_without_marks(self) -> (SimDisk, ManualClock) {
        let (disk, clock) = self.stop().await;
        disk.remove_file(Path::new("/data/reached")).unwrap();
        disk.sync_dir(Path::new("/data")).unwrap();
        (disk, clock)
    }

    pub(crate) async fn restart(self) -> Self {
        let (disk, clock) = self.stop().await;
        Self::start_on(disk, clock).await
    }

    /// Cuts the power and ends all faults. Whatever was not synced is lost.
    pub(crate) fn cut_power(self) -> (SimDisk, ManualClock) {
        self.disk.power_loss_keeping(Survival::Nothing);
        self.disk.clear_faults();
        // This only ends its threads: it can no longer reach the disk.
        tokio::spawn(async move { self.broker.close(Duration::ZERO).await });
        (self.disk, self.clock)
    }

    /// Cuts the power, and starts again.
    pub(crate) async fn lose_power(self) -> Self {
        let (disk, clock) = self.cut_power();
        Self::start_on(disk, clock).await
    }

    /// Returns the troubles that readiness names, one on each line.
    pub(crate) async fn degraded(&self) -> String {
        let Readiness::Ready { degraded } = self.broker.readiness().await else { panic!("it is not ready") };
        degraded.join("\n")
    }

    /// Runs `work` while the clock goes ten times as fast as real time.
    pub(crate) async fn while_time_passes<T>(&self, work: impl Future<Output = T>) -> T {
        let ticks = async {
            loop {
                tokio::time::sleep(SECOND / 100).await;
                self.clock.advance(SECOND / 10);
            }
        };
        tokio::select! {
            outcome = tokio::time::timeout(PATIENCE, work) => outcome.expect("the work does not end"),
            () = ticks => unreachable!(),
        }
    }

    /// Fails each write to the segments of a partition, until the faults of the disk are cleared.
    pub(crate) fn fail_segments(&self, topic: &str, partition: u32) {
        let segments = format!("{topic}/p{partition:05}/*.log");
        self.disk.inject(Fault::fail(CallKind::Write, Failure::Io).named(segments).onwards());
    }

    /// Makes a partition stuck, until the faults of the disk are cleared. It must have a message that is not flushed.
    pub(crate) async fn make_stuck(&self, topic: &str, partition: u32) {
        self.fail_segments(topic, partition);
        self.clock.advance(CHECKPOINT);
        self.while_time_passes(until(async || self.broker.gauges().await.backlog > 0)).await;
    }

    /// Moves only the wall clock.
    pub(crate) fn step_clock(&self, hours: i64) {
        self.clock.set_unix_ms(self.clock.unix_ms() + hours * 3_600_000);
    }

    /// Creates a topic, with one partition unless `settings` has a number.
    pub(crate) async fn create(&self, name: &str, mut settings: Value) -> Topic {
        settings.as_object_mut().unwrap().entry("partitions").or_insert(1.into());
        let settings = serde_json::from_value(settings).unwrap();
        self.session
            .create_topic(NewTopic { name: name.to_owned(), settings, ..NewTopic::default() })
            .await
            .unwrap()
    }

    pub(crate) async fn partitions(&self, topic: &str) -> Vec<PartitionReport> {
        self.session.describe(topic, None, None).await.unwrap().partitions
    }

    /// Returns how many offsets the partitions of a topic have given out.
    pub(crate) async fn end(&self, topic: &str) -> u64 {
        self.partitions(topic).await.iter().map(|partition| partition.end().get()).sum()
    }

    pub(crate) async fn put(&self, topic: &str, message: Message) {
        self.session.producer(topic).unwrap().produce(message).await.unwrap();
    }

    /// Produces a message with an idempotency key.
    pub(crate) async fn put_once(&self, topic: &str, key: &str, message: Message) {
        let key = IdempotencyKey::new(key, [&*message.payload]).unwrap();
        self.session.producer(topic).unwrap().idempotent(key).produce(message).await.unwrap();
    }

    /// Leases what a group can get now. The empty name is the default group.
    pub(crate) async fn take(&self, topic: &str, group: &str) -> Vec<Delivery> {
        let first = Instant::now();
        loop {
            let begun = Instant::now();
            let deliveries = self.take_within(topic, group, Duration::ZERO).await;
            // A consume without a wait gives up after a second if its partition is still opening, as under load.
            if !deliveries.is_empty() || begun.elapsed() < SECOND {
                return deliveries;
            }
            assert!(first.elapsed() < PATIENCE, "the partitions of {topic} do not open");
        }
    }

    pub(crate) async fn take_within(&self, topic: &str, group: &str, wait: Duration) -> Vec<Delivery> {
        let request = Consume { wait, max: 100, max_bytes: 8 << 20, ..Consume::default() };
        self.consumer(topic, group).consume(request).await.unwrap()
    }

    pub(crate) async fn settle(&self, topic: &str, group: &str, delivery: &Delivery, how: Settle) {
        self.consumer(topic, group).settle(delivery.receipt, how).await.unwrap();
    }

    /// Consumes and acks what a group can get now. Returns the payloads.
    pub(crate) async fn drain(&self, topic: &str, group: &str) -> Vec<String> {
        let deliveries = self.take(topic, group).await;
        for delivery in &deliveries {
            self.settle(topic, group, delivery, Settle::Ack).await;
        }
        deliveries.iter().map(text).collect()
    }

    pub(crate) fn consumer<'a>(
        &'a self,
        topic: &'a str,
        group: &'a str,
    ) -> narad_server::broker::Consumer<'a> {
        let consumer = self.session.consumer(topic).unwrap();
        if group.is_empty() { consumer } else { consumer.in_group(group, GroupStart::Earliest) }
    }
}

/// Returns the runtime of a new process on `disk`.
pub(crate) fn runtime(disk: &SimDisk, clock: &ManualClock) -> Runtime {
    let mut options = RuntimeOptions::default();
    options.disk = Arc::new(disk.process());
    options.clock = Arc::new(clock.clone());
    Runtime::new(options)
}

/// Opens a broker on `disk`, with the system's clock. It may not be ready yet.
pub(crate) async fn open_broker(disk: Arc<dyn Disk>, settings: impl Into<BrokerSettings>) -> Broker {
    let mut options = RuntimeOptions::default();
    options.disk = disk;
    Broker::open(Runtime::new(options), default_plugins().unwrap(), settings).await.unwrap()
}

/// Waits until `is_so` returns true. The deadline also holds while tokio's clock is paused.
pub(crate) async fn until(is_so: impl AsyncFn() -> bool) {
    let began = std::time::Instant::now();
    let wait = async {
        while !is_so().await {
            assert!(began.elapsed() < PATIENCE, "what is waited for does not come");
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, wait).await.expect("what is waited for does not come, or its check hangs");
}

/// Returns the metrics of `broker` as text.
pub(crate) async fn scrape(broker: &Broker) -> String {
    let mut families = Families::default();
    broker.add_all_series(&mut families).await;
    narad_http::metrics_text(&families)
}

/// Holds the next `call` on `file` until the gate opens.
pub(crate) fn hold(disk: &SimDisk, call: CallKind, file: &str) -> Gate {
    let gate = Gate::new();
    disk.inject(Fault::hold(call, &gate).named(file));
    gate
}

/// Begins `request` once other work waits at `gate`, and lets that go on a moment later.
pub(crate) async fn while_held<F: Future>(gate: &Gate, request: F) -> F::Output {
    until(async || gate.arrived() > 0).await;
    let open = async {
        // Nothing shows that the request has made its checks.
        tokio::time::sleep(SECOND / 2).await;
        gate.open();
    };
    tokio::join!(request, open).0
}

pub(crate) fn message(payload: &str) -> Message {
    Message { payload: payload.to_owned().into(), ..Message::default() }
}

pub(crate) fn keyed(key: &str, payload: &str) -> Message {
    Message { key: key.to_owned().into(), ..message(payload) }
}

pub(crate) fn to(partition: u32, payload: &str) -> Message {
    Message { partition: Some(PartitionId(partition)), ..message(payload) }
}

pub(crate) fn after(pause: Duration, payload: &str) -> Message {
    Message { deliver: Some(DeliverTime::After(pause)), ..message(payload) }
}

pub(crate) fn text(delivery: &Delivery) -> String {
    String::from_utf8(delivery.record.payload.to_vec()).unwrap()
}

pub(crate) const NOTHING: [&str; 0] = [];

/// Serves the HTTP API of `broker` until the test ends, and returns its URL.
pub(crate) async fn serve_api(broker: &Broker, settings: narad_http::settings::Http) -> String {
    use narad_http::{App, Link, Peer, protocol::Protocol};
    let routes = App::new(broker.clone(), settings).routes();
    let answer = move |request: axum::extract::Request| async move {
        routes.answer(request, Peer(std::net::Ipv4Addr::LOCALHOST.into()), Link::default()).await
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(answer)).await });
    url
}
