//! Histories of a compacted topic with a compacted child (CP-40 to CP-49).
//!
//! Each value is a number that is higher than all before it. The model has the last value of each key, and the values
//! that a `compact` or an `erase` has removed. No read may find those again. In the end, each group and the child must
//! have built the same table as the producer.

use std::{collections::BTreeMap, time::Duration};

use narad_core::internal::testkit::scaled;
use narad_server::broker::{
    BrokerError, Consume, Consumer, GroupStart, IdempotencyKey, Message, NewTopic, Offset, PartitionId,
    ReadRun, Receipt, Record, Session, Settle, TableChange, Topic, internal::backup::BackupState,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};
use serde_json::json;

use crate::histories::{
    block_on,
    history::Patience,
    machine::{Machine, Shape},
    nodes::NODES,
    records::as_in_java,
};

const TABLE: &str = "table";
const CHILD: &str = "child";
/// The empty name is the default group.
const GROUPS: [&str; 2] = ["", "cache"];
const PARTITIONS: u32 = 3;
const STEPS: usize = 60;

#[test]
fn compacted_topics_keep_their_tables_on_a_disk_and_with_a_bucket() {
    run_seeds(Shape::Single, 12);
}

#[test]
fn three_shards_keep_the_tables_of_compacted_topics() {
    run_seeds(Shape::Shards, 2);
}

#[test]
fn three_nodes_keep_the_tables_of_compacted_topics() {
    run_seeds(Shape::Nodes, 2);
}

fn run_seeds(shape: Shape, count: u64) {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first = number("NARAD_SEED", 0);
    let run = |seed| {
        block_on(async {
            let mut history = Compacted::begin(seed, shape).await;
            for _ in 0..STEPS {
                history.step().await;
            }
            history.end().await;
        });
    };
    let seeds = (0..number("NARAD_HISTORIES", scaled(count))).map(|index| first.wrapping_add(index));
    let failed: Vec<u64> = seeds.filter(|&seed| std::panic::catch_unwind(|| run(seed)).is_err()).collect();
    assert!(failed.is_empty(), "repeat each of {failed:?} with NARAD_HISTORIES=1 NARAD_SEED=…");
}

/// What the producer has done with a key.
#[derive(Debug, Default)]
struct Key {
    value: Option<u64>,
    /// The values below this are replaced.
    replaced_below: u64,
    /// The values below this are removed from the parent.
    removed_below: u64,
}

/// What a reader knows: the record with the highest offset of each key, in the key's own partition.
#[derive(Debug, Default)]
struct View(BTreeMap<String, Record>);

impl View {
    fn see(&mut self, partition: PartitionId, record: &Record) {
        let known = self.0.get(&key_of(record));
        if partition == home(&record.key) && known.is_none_or(|known| known.offset < record.offset) {
            self.0.insert(key_of(record), record.clone());
        }
    }

    fn table(&self) -> BTreeMap<String, u64> {
        self.0.iter().filter_map(|(key, record)| Some((key.clone(), value_of(record)?))).collect()
    }
}

fn home(key: &[u8]) -> PartitionId {
    as_in_java(key, PARTITIONS)
}

fn key_of(record: &Record) -> String {
    String::from_utf8(record.key.to_vec()).unwrap()
}

fn value_of(record: &Record) -> Option<u64> {
    (!record.null_payload).then(|| str::from_utf8(&record.payload).unwrap().parse().unwrap())
}

fn consumer<'a>(session: &'a Session, group: &'a str) -> Consumer<'a> {
    let consumer = session.consumer(TABLE).unwrap();
    if group.is_empty() { consumer } else { consumer.in_group(group, GroupStart::Earliest) }
}

/// Repeats a call while a step of the clock or a change of owners makes it fail.
async fn retried<T>(call: impl AsyncFn() -> Result<T, BrokerError>) -> T {
    let patience = Patience::new();
    loop {
        match call().await {
            Err(error)
                if error.retry_after().is_some() || error.to_string().contains("no answer in time") =>
            {
                patience.wait(&error.to_string()).await;
            }
            answer => return answer.unwrap(),
        }
    }
}

struct Compacted {
    machine: Machine,
    rng: StdRng,
    topic: Topic,
    /// True with the policy `tombstones`.
    keeps_history: bool,
    keys: BTreeMap<String, Key>,
    /// The keys in use. An erased key is not used again.
    in_use: [String; 6],
    next_value: u64,
    views: [View; 2],
    leases: Vec<(usize, Receipt)>,
    trace: Vec<String>,
}

impl Drop for Compacted {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the history of {}\n", self.trace.join("\n  "));
        }
    }
}

impl Compacted {
    async fn begin(seed: u64, shape: Shape) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut machine = Machine::new(seed, shape);
        machine.write_keys(1, 0);
        machine.start().await;
        let session = machine.session();
        let keeps_history = rng.random_bool(0.3);
        let codec = if rng.random_bool(0.5) { machine.aead() } else { json!("zstd") };
        let settings = json!({"partitions": PARTITIONS, "retention_ms": 0, "codec": codec, "ordered": rng.random_bool(0.3)});
        let create = async |name: &str, policy: &str| {
            let settings = serde_json::from_value(settings.clone()).unwrap();
            let mut table = TableChange::default();
            table.set_compaction(Some(&json!({"name": policy, "max_delay": "1h", "tombstone_life": "1h"})));
            let new = NewTopic { name: name.to_owned(), settings, ..NewTopic::default() };
            session.create_topic(NewTopic { spread: Some(true), table, ..new }).await.unwrap()
        };
        let topic = create(TABLE, if keeps_history { "tombstones" } else { "latest" }).await;
        let delay_ms = if rng.random_bool(0.5) { 0 } else { 3 * 3_600_000 };
        session.attach(&topic, &create(CHILD, "latest").await, delay_ms).await.unwrap();
        let trace =
            vec![format!("seed {seed}: {:?}, {settings}, a delay of {delay_ms} ms", topic.compaction())];
        Self {
            machine,
            rng,
            topic,
            keeps_history,
            keys: BTreeMap::new(),
            in_use: ["a", "b", "c", "d", "e", "f"].map(str::to_owned),
            next_value: 1,
            views: Default::default(),
            leases: Vec::new(),
            trace,
        }
    }

    async fn step(&mut self) {
        if self.machine.cluster.is_some() {
            self.machine.node = NODES.into_iter().choose(&mut self.rng).unwrap();
        }
        match self.rng.random_range(0..100) {
            0..40 => self.write().await,
            40..56 => {
                let group = self.rng.random_range(0..GROUPS.len());
                self.consume(group, 3).await;
            }
            56..64 => self.settle_some().await,
            64..71 => self.compact().await,
            71..75 => self.erase().await,
            75..84 => self.pass(2 * 3600).await,
            84..87 => {
                self.trace.push("restart".to_owned());
                self.machine.stop().await;
                self.machine.start().await;
            }
            87..95 => self.crash().await,
            95..97 => self.back_up_and_restore().await,
            _ => self.move_partition().await,
        }
        // Most steps begin while the messages of the last one are still on their way.
        if self.rng.random_bool(0.3) {
            self.check_parent().await;
        }
    }

    /// Sets or deletes a key, in any of the ways that a message can take.
    async fn write(&mut self) {
        let name = self.in_use.iter().choose(&mut self.rng).unwrap().clone();
        let way = ["produce", "batch", "append", "idempotent"].into_iter().choose(&mut self.rng).unwrap();
        let mut messages = Vec::new();
        for _ in 0..if way == "produce" { 1 } else { 3 } {
            let value = self.rng.random_bool(0.8).then_some(self.next_value);
            let message = Message { key: name.clone().into(), ..Message::default() };
            messages.push(match value {
                Some(value) => Message { payload: value.to_string().into(), ..message },
                None => Message { is_tombstone: true, ..message },
            });
            self.note_write(&name, value);
            self.trace.push(format!("{way} {name} = {value:?}"));
        }
        let session = self.machine.session();
        let mut producer = session.producer(TABLE).unwrap();
        if way == "idempotent" {
            producer = producer.idempotent(IdempotencyKey::new(&self.next_value.to_string(), []).unwrap());
        }
        retried(async || match way {
            "append" => producer.append(home(name.as_bytes()), messages.clone()).await.map(drop),
            _ => producer.produce_batch(messages.clone()).await.map(drop),
        })
        .await;
    }

    fn note_write(&mut self, name: &str, value: Option<u64>) {
        let key = self.keys.entry(name.to_owned()).or_default();
        key.value = value;
        if value.is_none() || !self.keeps_history {
            key.replaced_below = self.next_value;
        }
        self.next_value += 1;
    }

    async fn compact(&mut self) {
        self.trace.push("compact".to_owned());
        let session = self.machine.session();
        retried(async || session.compact(&self.topic).await).await;
        self.keys.values_mut().for_each(|key| key.removed_below = key.replaced_below);
    }

    async fn erase(&mut self) {
        let index = self.rng.random_range(0..self.in_use.len());
        let name = std::mem::replace(&mut self.in_use[index], format!("k{}", self.next_value));
        self.trace.push(format!("erase {name}"));
        let session = self.machine.session();
        retried(async || session.erase(&self.topic, name.clone().into()).await).await;
        self.note_write(&name, None);
        self.keys.values_mut().for_each(|key| key.removed_below = key.replaced_below);
    }

    async fn pass(&mut self, seconds: u64) {
        self.trace.push(format!("{seconds} s pass"));
        // A step of the clock would time out the commits that wait for the bucket.
        self.arrive().await;
        self.machine.pass(Duration::from_secs(seconds)).await;
    }

    async fn crash(&mut self) {
        let kind = self.rng.random_range(0..3);
        self.trace.push(format!("crash of kind {kind}"));
        if kind == 2 && self.machine.cluster.is_none() {
            self.machine.crash_keeping_the_disk().await;
        } else {
            self.machine.crash(kind > 0).await;
        }
    }

    async fn back_up_and_restore(&mut self) {
        let url = format!("sim://backup-{}", self.trace.len());
        self.trace.push(format!("back up to {url}, and restore"));
        let session = self.machine.session();
        let patience = Patience::new();
        session.begin_backup(&url).await.unwrap();
        loop {
            match session.backups().unwrap().into_iter().find(|backup| backup.to == url).unwrap().state {
                BackupState::Done { .. } => break,
                BackupState::Failed { error } if error.contains("no answer in time") => return,
                BackupState::Running => patience.wait("the backup does not end").await,
                state => panic!("{state:?}"),
            }
        }
        self.machine.stop().await;
        self.machine.restore_all(&url).await;
        self.machine.start().await;
    }

    async fn move_partition(&mut self) {
        let Some(cluster) = &self.machine.cluster else { return };
        let session = self.machine.session();
        let partition = PartitionId(self.rng.random_range(0..PARTITIONS));
        let to = (session.topic(TABLE).await.unwrap().shard_of(partition) + 1) % cluster.options.shards;
        self.trace.push(format!("move {partition} to shard {to}"));
        session.move_partition(TABLE, partition, to).await.unwrap();
        let patience = Patience::new();
        for node in NODES {
            while let Some(one) = cluster.session(node).moves().await.unwrap().first() {
                patience.wait(&format!("a move does not end: {one:?}")).await;
            }
        }
        cluster.settle().await;
    }

    /// Leases up to `max` messages for a group.
    async fn consume(&mut self, group: usize, max: usize) {
        let session = self.machine.session();
        let request = Consume { max, max_bytes: 1 << 20, ..Consume::default() };
        for delivery in retried(async || consumer(&session, GROUPS[group]).consume(request).await).await {
            let record = &delivery.record;
            self.trace.push(format!("group {group} gets {} = {:?}", key_of(record), value_of(record)));
            self.check_not_removed(record);
            self.views[group].see(delivery.partition, record);
            self.leases.push((group, delivery.receipt));
        }
    }

    async fn settle_some(&mut self) {
        let back = |seconds| Settle::Release { after: Duration::from_secs(seconds) };
        for _ in 0..self.leases.len().div_ceil(2) {
            let how =
                [Settle::Ack, Settle::Ack, back(0), back(20)].into_iter().choose(&mut self.rng).unwrap();
            let index = self.rng.random_range(0..self.leases.len());
            self.settle(index, how).await;
        }
    }

    async fn settle(&mut self, lease: usize, how: Settle) {
        let (group, receipt) = self.leases.swap_remove(lease);
        self.trace.push(format!("group {group} settles {receipt} with {how:?}"));
        let session = self.machine.session();
        // Time and crashes end leases.
        retried(async || match consumer(&session, GROUPS[group]).settle(receipt, how).await {
            Err(BrokerError::LeaseGone) => Ok(()),
            answer => answer,
        })
        .await;
    }

    fn check_not_removed(&self, record: &Record) {
        let key = &self.keys[&key_of(record)];
        assert!(
            value_of(record).is_none_or(|value| value >= key.removed_below),
            "{record:?} is back: {key:?}"
        );
    }

    fn table(&self) -> BTreeMap<String, u64> {
        self.keys.iter().filter_map(|(name, key)| Some((name.clone(), key.value?))).collect()
    }

    async fn arrive(&self) {
        let patience = Patience::new();
        for broker in self.machine.brokers() {
            while broker.gauges().await.backlog > 0 {
                patience.wait("the journal keeps a backlog").await;
            }
        }
    }

    /// Replays a topic. Returns its table, and all its records.
    async fn replay(&self, topic: &str) -> (BTreeMap<String, u64>, Vec<Record>) {
        let session = self.machine.session();
        let mut view = View::default();
        let mut records = Vec::new();
        for partition in (0..PARTITIONS).map(PartitionId) {
            let mut request =
                ReadRun { partition, from: Offset::ZERO, max: 50, max_bytes: 1 << 20, wait: Duration::ZERO };
            loop {
                let run = retried(async || session.consumer(topic)?.read_run(request).await).await;
                assert!(
                    run.is_compacted(request.from)
                        || run.next.since(request.from) == run.records.len() as u64,
                    "{run:?} has a loss"
                );
                if run.records.is_empty() {
                    break;
                }
                run.records.iter().for_each(|record| view.see(partition, record));
                records.extend(run.records);
                request.from = run.next;
            }
        }
        (view.table(), records)
    }

    async fn check_parent(&self) {
        self.arrive().await;
        let (table, records) = self.replay(TABLE).await;
        assert_eq!(table, self.table(), "the parent has {records:?}");
        records.iter().for_each(|record| self.check_not_removed(record));
    }

    /// Lets each reader catch up. Then passes in the background must remove all that is replaced.
    async fn end(&mut self) {
        self.check_parent().await;
        self.pass(4 * 3600).await;
        let session = self.machine.session();
        for (group, name) in GROUPS.into_iter().enumerate() {
            let patience = Patience::new();
            loop {
                self.consume(group, 100).await;
                while !self.leases.is_empty() {
                    self.settle(0, Settle::Ack).await;
                }
                let name = Some(name).filter(|name| !name.is_empty());
                let partitions = retried(async || session.describe(TABLE, None, name).await).await.partitions;
                if partitions.iter().all(|partition| partition.lag() == 0) {
                    break;
                }
                patience.wait(&format!("group {group} is stuck: {partitions:?}")).await;
            }
            assert_eq!(self.views[group].table(), self.table(), "group {group} has another table");
        }
        let patience = Patience::new();
        while let (table, records) = self.replay(CHILD).await
            && table != self.table()
        {
            patience.wait(&format!("the child has {records:?}")).await;
        }
        self.keys.values_mut().for_each(|key| key.removed_below = key.replaced_below);
        let is_replaced = |record: &Record| {
            value_of(record).is_some_and(|value| value < self.keys[&key_of(record)].removed_below)
        };
        while let Some(record) = self.replay(TABLE).await.1.into_iter().find(is_replaced) {
            patience.wait(&format!("no pass removes {record:?}")).await;
            self.machine.pass(Duration::from_secs(1)).await;
        }
        self.check_parent().await;
        self.machine.stop().await;
    }
}
