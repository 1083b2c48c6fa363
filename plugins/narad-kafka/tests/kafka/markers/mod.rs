//! Transactions in a partition, without a coordinator: TX-01 to TX-18, and TX-40 to TX-42.

mod backups;
mod codecs;
mod counts;
mod histories;
mod readers;
mod recovery;
mod retention;
mod rules;

use std::time::Duration;

use narad_broker::{
    Appended, BrokerError, Consume, GroupStart, Message, NewRecord, NewTopic, Offset, Outcome, PartitionId,
    PartitionRun, ReadFrom, ReadLimits, Record, RecordBatch, Sequence, Session, Settle, TableChange, Topic,
    Transaction,
};
use serde_json::json;

use crate::rig::Bed;

const PARTITION: PartitionId = PartitionId(0);
const NOTHING: [&str; 0] = [];

/// Returns the transaction with this number, in the epoch 0.
pub(crate) fn transaction(producer: u64, number: u64) -> Transaction {
    Transaction::new("a coordinator", producer, 0, number)
}

/// Returns a batch of a transaction. The first letter of a value is its key.
fn batch(transaction: &Transaction, first: u32, values: &[&str]) -> RecordBatch {
    let record =
        |value: &&str| NewRecord::new(Some(value[..1].to_owned().into()), Some(value.to_string().into()));
    let mut batch = RecordBatch::new(PARTITION, values.iter().map(record).collect());
    batch.sequence = Some(Sequence::new(transaction.producer, transaction.epoch, first));
    batch.transaction = Some(transaction.clone());
    batch
}

async fn store(session: &Session, batch: RecordBatch) -> Result<Appended, BrokerError> {
    session.appender()?.begin("t", batch).await?.stored().await
}

/// Stores a batch in partition 0 of the topic `t`.
pub(crate) async fn write(bed: &Bed, transaction: &Transaction, first: u32, values: &[&str]) {
    store(&bed.session, batch(transaction, first, values)).await.unwrap();
}

pub(crate) async fn end(bed: &Bed, transaction: &Transaction, outcome: Outcome) {
    let id = bed.session.topic("t").await.unwrap().id;
    bed.session.end_transaction("t", id, PARTITION, transaction, outcome).await.unwrap();
}

/// Stores a message outside all transactions.
async fn plain(bed: &Bed, value: &str) {
    let message =
        Message { key: value[..1].to_owned().into(), payload: value.to_owned().into(), ..Message::default() };
    bed.session.producer("t").unwrap().append(PARTITION, vec![message]).await.unwrap();
}

/// Starts a broker with the topic `t`, which has one partition.
async fn start() -> Bed {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    bed
}

/// Like [`start`], with a compaction policy.
async fn start_compacted(policy: serde_json::Value) -> (Bed, Topic) {
    let bed = Bed::start().await;
    let mut table = TableChange::default();
    table.set_compaction(Some(&policy));
    let settings = serde_json::from_value(json!({"partitions": 1})).unwrap();
    let new = NewTopic { name: "t".into(), settings, table, ..NewTopic::default() };
    let topic = bed.session.create_topic(new).await.unwrap();
    (bed, topic)
}

/// Writes the offsets 0 to 7. Readers get `committed` at 2 and `plain` at 5, and wait at 6.
async fn fill(bed: &Bed) {
    write(bed, &transaction(1, 1), 0, &["aborted", "also aborted"]).await;
    write(bed, &transaction(2, 1), 0, &["committed"]).await;
    end(bed, &transaction(1, 1), Outcome::Abort).await;
    end(bed, &transaction(2, 1), Outcome::Commit).await;
    plain(bed, "plain").await;
    write(bed, &transaction(3, 1), 0, &["open"]).await;
    plain(bed, "waits").await;
}

fn value(record: &Record) -> String {
    String::from_utf8_lossy(&record.payload).trim_end().to_owned()
}

/// Reads partition 0 from its oldest offset on.
async fn run_of(session: &Session, topic: &str, uncommitted: bool) -> PartitionRun {
    loop {
        let oldest = session.bounds_here(topic, PARTITION).await.unwrap().start;
        let mut from = [ReadFrom::new(topic, PARTITION, oldest)];
        from[0].uncommitted = uncommitted;
        let mut runs = session.read_here(&from, ReadLimits::new(1 << 30, Duration::ZERO)).await.unwrap();
        // Retention may just have deleted a segment.
        if let Some(run) = Some(runs.remove(0).unwrap()).filter(|run| !run.is_out_of_range) {
            return run;
        }
    }
}

async fn committed(bed: &Bed) -> Vec<String> {
    run_of(&bed.session, "t", false).await.records.iter().map(value).collect()
}

async fn uncommitted(bed: &Bed) -> Vec<String> {
    run_of(&bed.session, "t", true).await.records.iter().map(value).collect()
}

async fn stable(bed: &Bed) -> u64 {
    bed.session.stable_offset_here("t", PARTITION).await.map(Offset::get).unwrap()
}

/// Leases and acks all that a group gets now.
async fn drain(session: &Session, group: &str) -> Result<Vec<String>, BrokerError> {
    let consumer = session.consumer("t")?.in_group(group, GroupStart::Earliest);
    let mut values = Vec::new();
    loop {
        let deliveries =
            consumer.consume(Consume { max: 100, max_bytes: 4 << 20, ..Consume::default() }).await?;
        if deliveries.is_empty() {
            return Ok(values);
        }
        for delivery in deliveries {
            values.push(value(&delivery.record));
            consumer.settle(delivery.receipt, Settle::Ack).await?;
        }
    }
}
