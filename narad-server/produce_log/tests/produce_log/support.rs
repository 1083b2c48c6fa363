//! Shared by the produce log's tests: partitions with controllable behaviour, over logs on a simulated disk.

use std::{
    collections::{HashMap, HashSet},
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use narad_core::{
    Error,
    clock::SystemClock,
    format::{Headers, Offset, Record},
    identity::{Incarnation, LogIdentity, PartitionId},
    internal::testkit::{Call, CallKind},
    log::{Log, LogOptions},
    plugin::{WakeNotifier, WakeReason},
    runtime::{Runtime, RuntimeOptions},
    store::TopicSpec,
    testkit::SimDisk,
};
use narad_produce_log::{
    ProduceLog, ProduceLogError, ProduceLogOptions, Staged, ThreadLender,
    partitions::{Lookup, Partitions},
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, futures::OwnedNotified},
    task::JoinHandle,
};

/// Longer than anything that a test waits for.
pub(crate) const BOUND: Duration = Duration::from_secs(30);
pub(crate) const PRODUCE_LOG: &str = "/data/ingress/produce";
pub(crate) const CHECKPOINT: &str = "/data/ingress/produce/checkpoint";
/// Matches the segments of the first partition, but not those of the produce log.
pub(crate) const SEGMENT: &str = "p00000/*.log";
pub(crate) const ID: Incarnation = Incarnation::new(0xA1);

/// Partitions with controllable behaviour, on the disk of a runtime.
pub(crate) struct Fake {
    runtime: Runtime,
    logs: Mutex<HashMap<PathBuf, Log>>,
    gone: Mutex<HashSet<Incarnation>>,
    unavailable: Mutex<HashSet<PartitionId>>,
    panicking: Mutex<HashSet<PartitionId>>,
    opening: Mutex<Option<PartitionId>>,
    lookups: Mutex<HashMap<PartitionId, u64>>,
    looked_up: Notify,
    count: AtomicU32,
    /// True if `open_log` returns open logs, which allows direct commits.
    at_once: AtomicBool,
    too_large: Mutex<HashSet<u64>>,
    /// The topic that encrypts.
    topic: Mutex<Option<Arc<TopicSpec>>>,
    /// The next lane that asks takes this leisure.
    pub(crate) next_leisure: Mutex<Duration>,
    /// How often a lane has asked for leisure.
    pub(crate) asked_for_leisure: AtomicU32,
    /// Set while the consumers are busy. Each lane that waits for them has a clone.
    pub(crate) busy_consumers: Mutex<Option<Arc<Notify>>>,
    /// True if all topics are compacted.
    pub(crate) is_compacted: AtomicBool,
    thread_lender: OnceLock<Arc<ThreadLender>>,
    pub(crate) in_tasks: Arc<InTasks>,
}

/// Counts the commits that ran in a task of tokio.
#[derive(Debug, Default)]
pub(crate) struct InTasks(pub(crate) AtomicU32);

impl WakeNotifier for InTasks {
    fn name(&self) -> &str {
        "in-tasks"
    }

    fn wake(&self, _: &LogIdentity, reason: WakeReason) {
        if reason == WakeReason::Committed && tokio::task::try_id().is_some() {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn is_prompt(&self) -> bool {
        true
    }
}

impl Fake {
    pub(crate) fn new(runtime: &Runtime) -> Arc<Self> {
        Arc::new(Self {
            runtime: runtime.clone(),
            logs: Mutex::default(),
            gone: Mutex::default(),
            unavailable: Mutex::default(),
            panicking: Mutex::default(),
            opening: Mutex::default(),
            lookups: Mutex::default(),
            looked_up: Notify::new(),
            count: AtomicU32::new(0),
            at_once: AtomicBool::new(false),
            too_large: Mutex::default(),
            topic: Mutex::default(),
            next_leisure: Mutex::default(),
            asked_for_leisure: AtomicU32::new(0),
            busy_consumers: Mutex::default(),
            is_compacted: AtomicBool::new(false),
            thread_lender: OnceLock::new(),
            in_tasks: Arc::default(),
        })
    }

    /// Sets the number of partitions of every topic. They substitute for each other.
    pub(crate) fn set_count(&self, count: u32) {
        self.count.store(count, Ordering::SeqCst);
    }

    pub(crate) fn log(&self, topic: &str, id: Incarnation, partition: u32) -> Log {
        let dir = Path::new("/data/topics").join(format!("{topic}-{id}")).join(format!("p{partition:05}"));
        let mut logs = self.logs.lock();
        logs.entry(dir.clone())
            .or_insert_with(|| {
                let identity = LogIdentity::partition(topic, id, PartitionId(partition));
                let mut options = LogOptions::for_log(identity, Arc::new(narad_codecs::None));
                options.wake = Arc::<InTasks>::clone(&self.in_tasks);
                // As in a store. Some tests open a second `Fake` while the first one still exists.
                options.lock_dir = false;
                Log::open(&self.runtime, &dir, options).unwrap()
            })
            .clone()
    }

    /// Allows direct and bulk commits from now on.
    pub(crate) fn answers_at_once(&self) {
        self.at_once.store(true, Ordering::SeqCst);
    }

    /// Lets tokio's threads commit lone messages from now on.
    pub(crate) fn lends_threads(&self) {
        self.thread_lender.set(ThreadLender::start().unwrap()).unwrap();
    }

    /// Allows no direct or bulk commits from now on.
    pub(crate) fn answers_later(&self) {
        self.at_once.store(false, Ordering::SeqCst);
    }

    /// Sets the topic that encrypted messages are decoded with.
    pub(crate) fn set_topic(&self, topic: &Arc<TopicSpec>) {
        *self.topic.lock() = Some(Arc::clone(topic));
    }

    pub(crate) fn set_gone(&self, id: Incarnation) {
        self.gone.lock().insert(id);
    }

    /// Makes the commits after these lookups of a partition fail for good. Lookups are counted from 1.
    pub(crate) fn set_too_large(&self, lookups: impl IntoIterator<Item = u64>) {
        self.too_large.lock().extend(lookups);
    }

    pub(crate) fn set_unavailable(&self, partition: u32, unavailable: bool) {
        let mut set = self.unavailable.lock();
        if unavailable {
            set.insert(PartitionId(partition))
        } else {
            set.remove(&PartitionId(partition))
        };
    }

    pub(crate) fn set_panicking(&self, partition: u32, panicking: bool) {
        let mut set = self.panicking.lock();
        if panicking {
            set.insert(PartitionId(partition))
        } else {
            set.remove(&PartitionId(partition))
        };
    }

    /// Makes the lookups of this partition hang, in every topic.
    pub(crate) fn never_opens(&self, partition: u32) {
        *self.opening.lock() = Some(PartitionId(partition));
    }

    pub(crate) fn lookups(&self, partition: u32) -> u64 {
        self.lookups.lock().get(&PartitionId(partition)).copied().unwrap_or(0)
    }

    /// Waits until the partition was looked up `count` times.
    pub(crate) async fn wait_for_lookups(&self, partition: u32, count: u64) {
        let wait = async {
            loop {
                let looked_up = self.looked_up.notified();
                if self.lookups(partition) >= count {
                    return;
                }
                looked_up.await;
            }
        };
        tokio::time::timeout(BOUND, wait).await.expect("lookups");
    }

    /// Waits until the partition holds `count` records, and returns all of them.
    pub(crate) async fn wait_for(
        &self,
        topic: &str,
        id: Incarnation,
        partition: u32,
        count: u64,
    ) -> Vec<Record> {
        let log = self.log(topic, id, partition);
        let wait = async {
            loop {
                let announced = log.subscribe();
                if log.high_watermark().get() >= count {
                    return log.read_batch(Offset::ZERO, usize::MAX, usize::MAX).unwrap().records;
                }
                announced.changed().await;
            }
        };
        tokio::time::timeout(BOUND, wait).await.expect("records in the partition")
    }

    /// Returns the payloads of the partition as text.
    pub(crate) fn payloads(&self, topic: &str, id: Incarnation, partition: u32) -> Vec<String> {
        texts(
            &self.log(topic, id, partition).read_batch(Offset::ZERO, usize::MAX, usize::MAX).unwrap().records,
        )
    }
}

#[async_trait]
impl Partitions for Fake {
    fn is_compacted(&self, _: &str, _: Incarnation) -> bool {
        self.is_compacted.load(Ordering::SeqCst)
    }

    async fn topic(&self, _: &str, id: Incarnation) -> Lookup<Arc<TopicSpec>> {
        if self.gone.lock().contains(&id) {
            return Lookup::Gone;
        }
        let topic = self.topic.lock().clone();
        Lookup::Here(topic.expect("only encrypted messages need the topic"))
    }

    async fn partition(&self, topic: &str, id: Incarnation, partition: PartitionId) -> Lookup<Log> {
        *self.lookups.lock().entry(partition).or_default() += 1;
        self.looked_up.notify_waiters();
        if *self.opening.lock() == Some(partition) {
            return std::future::pending().await;
        }
        if self.too_large.lock().contains(&self.lookups(partition.0)) {
            return Lookup::Unavailable(Error::RecordTooLarge { bytes: 2, limit: 1 });
        }
        if self.gone.lock().contains(&id) {
            return Lookup::Gone;
        }
        let panics = self.panicking.lock().contains(&partition);
        assert!(!panics, "as the test wants it");
        if self.unavailable.lock().contains(&partition) {
            return Lookup::Unavailable(Error::Closed);
        }
        Lookup::Here(self.log(topic, id, partition.0))
    }

    fn open_log(&self, topic: &str, id: Incarnation, partition: PartitionId) -> Option<Log> {
        let is_there = self.at_once.load(Ordering::SeqCst)
            && *self.opening.lock() != Some(partition)
            && !self.gone.lock().contains(&id)
            && !self.unavailable.lock().contains(&partition);
        is_there.then(|| self.log(topic, id, partition.0))
    }

    fn leisure(&self, _: &str, _: Incarnation) -> Duration {
        self.asked_for_leisure.fetch_add(1, Ordering::SeqCst);
        std::mem::take(&mut self.next_leisure.lock())
    }

    fn busy_until(&self, _: &str, _: Incarnation) -> Option<OwnedNotified> {
        self.busy_consumers.lock().clone().map(Notify::notified_owned)
    }

    fn thread_lender(&self) -> Option<&Arc<ThreadLender>> {
        self.thread_lender.get()
    }

    fn count(&self, _: &str, _: Incarnation) -> u32 {
        self.count.load(Ordering::SeqCst)
    }
}

pub(crate) fn texts(records: &[Record]) -> Vec<String> {
    records.iter().map(|record| String::from_utf8(record.payload.to_vec()).unwrap()).collect()
}

/// Simulates a process on `disk`: a runtime with its own threads. They cannot use the disk after its next crash.
pub(crate) fn runtime(disk: &SimDisk) -> Runtime {
    let mut options = RuntimeOptions::default();
    options.disk = Arc::new(disk.process());
    options.clock = Arc::new(SystemClock::new());
    Runtime::new(options)
}

/// A server's limits, with short retry intervals.
pub(crate) fn quick() -> ProduceLogOptions {
    let mut options = ProduceLogOptions::default();
    options.retry = Duration::from_millis(20);
    options.reroute_after = Duration::from_millis(60);
    options.heal_first = Duration::from_millis(20);
    options.checkpoint_sync = Duration::from_millis(20);
    options.direct_rest = Duration::ZERO;
    options
}

pub(crate) async fn open(disk: &SimDisk, options: ProduceLogOptions) -> (ProduceLog, Arc<Fake>) {
    let runtime = runtime(disk);
    let fake = Fake::new(&runtime);
    let produce_log = open_with(&runtime, &fake, options).await;
    (produce_log, fake)
}

pub(crate) async fn open_with(runtime: &Runtime, fake: &Arc<Fake>, options: ProduceLogOptions) -> ProduceLog {
    let partitions: Arc<dyn Partitions> = Arc::<Fake>::clone(fake);
    ProduceLog::open(runtime, PRODUCE_LOG.into(), partitions, options).await.unwrap()
}

pub(crate) fn message(partition: u32, payload: impl Into<String>) -> Staged {
    Staged {
        topic: "orders".into(),
        id: ID,
        partition: PartitionId(partition),
        pinned: false,
        encrypt_for: None,
        key: Bytes::from_static(b"k"),
        payload: Bytes::from(payload.into()),
        headers: Headers::default(),
        created_at_ms: None,
        null_key: false,
        null_payload: false,
    }
}

/// Counts writes to the produce log's segments.
pub(crate) fn produce_log_writes(disk: &SimDisk) -> usize {
    let is_produce_log = |call: &Call| {
        call.kind == CallKind::Write && call.path.starts_with(PRODUCE_LOG) && call.is_on("*.log")
    };
    disk.calls().iter().filter(|call| is_produce_log(call)).count()
}

/// Returns the size of all files in and below the produce log's directory.
pub(crate) fn produce_log_bytes(disk: &SimDisk) -> u64 {
    let files = disk.paths().into_iter().filter(|path| path.starts_with(PRODUCE_LOG));
    files.filter_map(|path| disk.contents(path)).map(|bytes| bytes.len() as u64).sum()
}

/// Starts a produce call in its own task.
pub(crate) fn spawn(
    produce_log: &ProduceLog,
    messages: Vec<Staged>,
) -> JoinHandle<Result<(), ProduceLogError>> {
    let produce_log = produce_log.clone();
    tokio::spawn(async move { produce_log.produce(messages).await })
}

/// Waits until `condition` holds, checking every millisecond.
pub(crate) async fn until(what: &str, condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(BOUND, wait).await.unwrap_or_else(|_| panic!("{what} did not happen"));
}
