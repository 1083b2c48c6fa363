//! Compacted topics: their setting, passes in the background, tombstones and erasure.

use std::time::Duration;

use narad_core::internal::testkit::{CallKind, Failure, Fault, Gate};
use narad_server::broker::{
    BrokerError, ErrorKind, GroupStart, Message, NewTopic, Offset, PartitionId, ReadRun, Record, TableChange,
    Topic, TopicEdit,
};
use serde_json::{Value, json};

use crate::broker::simulated::{HOUR, NOTHING, SECOND, Simulated, keyed, message, scrape, until};

pub(crate) fn tombstone(key: &str) -> Message {
    Message { is_tombstone: true, ..keyed(key, "") }
}

/// Shows a record as `key=payload`, and a tombstone as `key deleted`.
pub(crate) fn shown(record: &Record) -> String {
    let [key, payload] = [&record.key, &record.payload].map(|bytes| String::from_utf8_lossy(bytes));
    if record.null_payload { format!("{key} deleted") } else { format!("{key}={payload}") }
}

impl Simulated {
    /// Creates a topic with a compaction policy.
    pub(crate) async fn create_compacted(&self, name: &str, policy: Value, settings: Value) -> Topic {
        let topic = self.create(name, settings).await;
        self.set_policy(&topic, Some(policy)).await.unwrap()
    }

    pub(crate) async fn set_policy(
        &self,
        topic: &Topic,
        policy: Option<Value>,
    ) -> Result<Topic, BrokerError> {
        let mut table = TableChange::default();
        table.set_compaction(policy.as_ref());
        self.session.update_table(topic, table, TopicEdit::default()).await
    }

    pub(crate) async fn put_each(&self, topic: &str, messages: impl IntoIterator<Item = Message>) {
        for message in messages {
            self.put(topic, message).await;
        }
    }

    /// Returns what a replay finds, one partition after the other.
    pub(crate) async fn replayed(&self, topic: &str) -> Vec<String> {
        let mut found = Vec::new();
        for report in self.partitions(topic).await {
            let request = ReadRun {
                partition: report.partition,
                from: Offset::ZERO,
                max: 1000,
                max_bytes: 1 << 20,
                wait: Duration::ZERO,
            };
            found.extend(self.consumer(topic, "").read_run(request).await.unwrap().records.iter().map(shown));
        }
        found
    }
}

fn hourly() -> Value {
    json!({"name": "latest", "max_delay": "1h"})
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_01_passes_run_in_the_background_also_after_a_restart() {
    let bed = Simulated::start().await;
    bed.create_compacted("t", hourly(), json!({})).await;
    bed.put_each("t", [keyed("a", "1"), keyed("b", "1"), keyed("a", "2")]).await;

    bed.clock.advance(2 * HOUR);
    until(async || bed.replayed("t").await == ["b=1", "a=2"]).await;

    bed.put("t", keyed("b", "2")).await;
    let bed = bed.restart().await;
    bed.clock.advance(2 * HOUR);
    until(async || bed.replayed("t").await == ["a=2", "b=2"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_03_a_pass_comes_before_a_small_quota_is_used_up() {
    let bed = Simulated::start().await;
    bed.create_compacted("t", json!("latest"), json!({"retention_ms": 0, "max_bytes": 2 << 20})).await;
    bed.put_each("t", vec![keyed("a", &"x".repeat(100 << 10)); 8]).await;

    bed.clock.advance(SECOND);

    until(async || bed.replayed("t").await.len() < 8).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_32_a_pass_that_hangs_holds_up_no_commit_no_read_and_no_retention() {
    let bed = Simulated::start().await;
    bed.create_compacted("t", hourly(), json!({})).await;
    bed.create("brief", json!({"retention_ms": 4 * 3_600_000})).await;
    bed.put_each("t", [keyed("a", "1"), keyed("a", "2")]).await;
    bed.put("brief", message("expires")).await;
    let gate = Gate::new();
    bed.disk.inject(Fault::hold(CallKind::Write, &gate).named("*.tmp.log").onwards());
    bed.clock.advance(2 * HOUR);
    until(async || gate.arrived() > 0).await;

    bed.put("t", keyed("b", "1")).await;
    assert_eq!(bed.replayed("t").await, ["a=1", "a=2", "b=1"]);
    bed.clock.advance(10 * HOUR);
    until(async || bed.replayed("brief").await.is_empty()).await;

    gate.open();
    until(async || bed.replayed("t").await == ["a=2", "b=1"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_33_a_failing_pass_shows_in_readiness_and_metrics_until_its_retry_works() {
    let bed = Simulated::start().await;
    bed.create_compacted("t", hourly(), json!({})).await;
    bed.put_each("t", [keyed("a", "1"), keyed("a", "2")]).await;
    bed.disk.inject(Fault::fail(CallKind::Write, Failure::Io).named("*.tmp.log").onwards());
    let value = async |name: &str| {
        let start = format!("narad_compaction_{name}{{topic=\"t\",partition=\"0\"}} ");
        let series = scrape(&bed.broker).await;
        series.lines().find_map(|line| line.strip_prefix(&start)?.parse::<f64>().ok()).unwrap()
    };

    bed.clock.advance(2 * HOUR);
    until(async || bed.degraded().await.starts_with("t/0: compaction fails: ")).await;
    assert!(value("dirty_bytes").await > 0.0);
    assert_eq!(value("dirty_age_seconds").await, 7200.0);

    bed.disk.clear_faults();
    until(async || {
        bed.clock.advance(SECOND);
        bed.degraded().await.is_empty()
    })
    .await;
    assert_eq!(value("removed_messages_total").await, 1.0);
    assert_eq!(value("dirty_bytes").await, 0.0);
    assert_eq!(value("dirty_age_seconds").await, 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_40_a_message_with_a_key_goes_to_no_other_partition_than_its_stuck_one() {
    let bed = Simulated::start().await;
    bed.create_compacted("t", json!("tombstones"), json!({"partitions": 2})).await;
    bed.put("t", keyed("a", "1")).await;
    let home = bed.partitions("t").await.iter().position(|report| report.end() > Offset::ZERO).unwrap();
    bed.make_stuck("t", home as u32).await;
    let producer = bed.session.producer("t").unwrap();

    let refusal = bed.while_time_passes(producer.produce(keyed("a", "2"))).await.unwrap_err();

    assert_eq!(refusal.kind(), ErrorKind::Unavailable, "{refusal}");
    assert_eq!(bed.replayed("t").await, ["a=1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_40_a_power_loss_brings_no_old_value_back() {
    let mut bed = Simulated::start().await;
    bed.create_compacted("t", json!("latest"), json!({})).await;
    for appends in [false, true] {
        let producer = bed.session.producer("t").unwrap();
        producer.produce_batch(vec![keyed("a", "1"), keyed("a", "2")]).await.unwrap();

        if appends {
            producer.append(PartitionId(0), vec![keyed("a", "3")]).await.unwrap();
        } else {
            producer.produce(keyed("a", "3")).await.unwrap();
        }
        drop(producer);
        bed = bed.lose_power().await;

        assert_eq!(bed.replayed("t").await.last().unwrap(), "a=3");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_47_a_topic_without_its_policy_is_no_longer_compacted() {
    let bed = Simulated::start().await;
    let topic = bed.create_compacted("t", hourly(), json!({})).await;
    bed.create_compacted("witness", hourly(), json!({})).await;
    bed.put_each("t", [keyed("a", "1"), keyed("a", "2")]).await;
    bed.session.compact(&topic).await.unwrap();

    bed.set_policy(&topic, None).await.unwrap();
    bed.put_each("t", [keyed("a", "3"), message("no key")]).await;
    // The second pass over the other topic shows that a whole round has ended.
    for payload in ["1", "2"] {
        bed.put_each("witness", [keyed("a", "0"), keyed("a", payload)]).await;
        bed.clock.advance(2 * HOUR);
        until(async || bed.replayed("witness").await.len() == 1).await;
    }

    assert_eq!(bed.replayed("t").await, ["a=2", "a=3", "=no key"]);
    assert!(matches!(bed.session.compact(&topic).await, Err(BrokerError::NotCompacted(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_47_a_front_end_cannot_store_a_policy_that_is_none() {
    let bed = Simulated::start().await;
    for text in ["{", "7", "\"unknown\""] {
        let mut table = TableChange::default();
        table.set("narad.compaction", Some(text.to_owned()));

        let new = NewTopic { name: "t".to_owned(), table, ..NewTopic::default() };
        let refused = bed.session.create_topic(new).await;

        assert!(matches!(refused, Err(BrokerError::Invalid { name: "compaction", .. })), "{refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_48_compact_covers_messages_that_only_the_journal_has() {
    let bed = Simulated::start().await;
    let topic = bed.create_compacted("t", json!({"name": "latest", "min_delay": "1d"}), json!({})).await;
    let values = (0..1000).map(|value| keyed("a", &value.to_string())).collect();
    bed.session.producer("t").unwrap().produce_batch(values).await.unwrap();

    let done = bed.session.compact(&topic).await.unwrap();

    assert_eq!(done.removed_records, 999);
    assert_eq!(bed.lose_power().await.replayed("t").await, ["a=999"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_49_no_read_finds_an_erased_key() {
    let bed = Simulated::start().await;
    let topic = bed.create("t", json!({"partitions": 3})).await;
    let schema = Some(json!({"type": "string"}).to_string());
    bed.session.update_topic(&topic, TopicEdit { schema, ..TopicEdit::default() }).await.unwrap();
    for partition in (0..3).map(|number| Some(PartitionId(number))) {
        let batch = [keyed("ann", "\"secret\""), keyed("bob", "\"1\""), keyed("bob", "\"2\"")];
        let batch = batch.map(|message| Message { partition, ..message }).into();
        bed.session.producer("t").unwrap().produce_batch(batch).await.unwrap();
    }
    assert_eq!(bed.take("t", "reading").await.len(), 9);
    bed.set_policy(&topic, Some(json!("tombstones"))).await.unwrap();
    let full = serde_json::from_value(json!({"max_bytes": 1})).unwrap();
    bed.session.update_topic(&topic, TopicEdit { settings: full, ..TopicEdit::default() }).await.unwrap();

    assert_eq!(bed.session.erase(&topic, "ann".into()).await.unwrap().removed_records, 3);

    assert_is_erased(&bed).await;
    assert_is_erased(&bed.lose_power().await).await;
}

async fn assert_is_erased(bed: &Simulated) {
    let kept = ["bob=\"1\"", "bob=\"2\"", "ann deleted"].repeat(3);
    assert_eq!(bed.replayed("t").await, kept);
    for partition in (0..3).map(PartitionId) {
        let consumer = bed.session.consumer("t").unwrap();
        let removed = consumer.replay(partition, Offset::ZERO).await.unwrap_err();
        assert!(
            matches!(removed, BrokerError::Removed { .. }) && removed.kind() == ErrorKind::Gone,
            "{removed}"
        );
        assert_eq!(consumer.offset_at(partition, 0).await.unwrap().offset.get(), 1);
    }
    // The leases from before the erasure end.
    bed.clock.advance(HOUR);
    bed.session.consumer("t").unwrap().create_group("new", GroupStart::Earliest).await.unwrap();
    for group in ["", "reading", "new"] {
        let mut got = Vec::new();
        while got.len() < kept.len() {
            let deliveries = bed.take_within("t", group, crate::broker::simulated::PATIENCE).await;
            assert!(!deliveries.is_empty(), "group {group:?} has only {got:?}");
            got.extend(deliveries.iter().map(|delivery| shown(&delivery.record)));
        }
        assert!(got.iter().all(|one| kept.contains(&&**one)), "{got:?}");
        assert_eq!(bed.drain("t", group).await, NOTHING);
    }
    let files = bed.disk.paths().into_iter().filter(|path| path.starts_with("/data/topics"));
    for bytes in files.filter_map(|path| bed.disk.contents(path)) {
        assert!(!bytes.windows(6).any(|part| part == b"secret"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_49_an_erase_fails_while_the_partition_of_its_key_is_stuck() {
    let bed = Simulated::start().await;
    let topic = bed.create_compacted("t", json!("tombstones"), json!({"partitions": 2})).await;
    bed.put("t", keyed("ann", "secret")).await;
    let home = bed.partitions("t").await.iter().position(|report| report.end() > Offset::ZERO).unwrap();
    bed.make_stuck("t", home as u32).await;

    bed.while_time_passes(bed.session.erase(&topic, "ann".into())).await.unwrap_err();

    assert!(bed.replayed("t").await.contains(&"ann=secret".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_40_only_a_compacted_topic_takes_a_tombstone_in_each_way_to_produce() {
    let bed = Simulated::start().await;
    bed.create("plain", json!({})).await;
    bed.create_compacted("t", json!("latest"), json!({})).await;
    let send = async |topic: &str| {
        let producer = bed.session.producer(topic).unwrap();
        [
            producer.produce(tombstone("a")).await,
            producer.append(PartitionId(0), vec![tombstone("b")]).await.map(drop),
            producer.publish(vec![tombstone("c").into()]).await.map(drop),
        ]
    };

    for refused in send("plain").await.map(Result::unwrap_err) {
        assert!(refused.to_string().contains("topic plain has no compaction policy"), "{refused}");
    }
    send("t").await.into_iter().for_each(Result::unwrap);

    assert_eq!(bed.replayed("t").await, ["a deleted", "b deleted", "c deleted"]);
    assert_eq!(bed.end("plain").await, 0);
}
