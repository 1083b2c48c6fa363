//! Produces messages: picks a partition by number, by key or round-robin, and writes to the produce log.

use std::{cell::LazyCell, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use narad_core::{
    format::{FULL_RECORD_VERSION, Headers},
    identity::PartitionId,
    units::{
        duration::{millis, shown},
        time,
    },
};
use narad_meta::{MAX_DELAY_MS, TopicChange, TopicSettings};
use narad_produce_log::{
    ProduceLogError, Staged, partitioner,
    spans::{self, Operation},
};
use tracing::Instrument;

use crate::{
    Broker, BrokerError,
    messages::headers,
    shard::{catalog::TopicEntry, idempotency::FirstRun, waiting::delays},
    users::limits::Payer,
};

/// The largest payload of a message, in bytes.
pub const MAX_PAYLOAD_BYTES: usize = 1 << 20;
/// The largest key of a message, in bytes. It keeps a single-message response within the size limit, however JSON
/// encodes the key and the payload.
pub const MAX_KEY_BYTES: usize = 64 << 10;
/// The maximum number of messages in a batch.
pub const MAX_BATCH_MESSAGES: usize = 1000;

/// The record version that supports headers and the other newer fields.
const NEWEST_VERSION: u32 = FULL_RECORD_VERSION as u32;

/// A message to produce.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Message {
    /// Picks the partition if `partition` is `None`. Empty if there is no key; at most 64 KiB.
    pub key: Bytes,
    /// The content: 1 byte to 1 MiB.
    pub payload: Bytes,
    /// The partition, which takes precedence over the key. The message is never rerouted: it waits while this partition
    /// accepts no messages.
    pub partition: Option<PartitionId>,
    /// When consumers may get it; at once if `None`. At most a year ahead.
    pub deliver: Option<DeliverTime>,
    /// At most 64 headers, with 16 KiB of names and values. Names that begin with `narad-` belong to the broker.
    pub headers: Headers,
    /// The headers `traceparent` and `tracestate` of the request. The message gets them if it has no `traceparent` of
    /// its own.
    pub trace: Headers,
}

/// When consumers may get a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeliverTime {
    /// In Unix milliseconds.
    At(i64),
    /// Counted from now. While the broker runs, setting its clock does not change this time.
    After(Duration),
}

impl Broker {
    /// Stores one message. When this returns `Ok`, the message is synced to disk and survives a power loss.
    ///
    /// # Errors
    /// After an error, nothing of the message is kept.
    pub(crate) async fn produce_unchecked(
        &self,
        topic: &str,
        message: Message,
        first_run: Option<Box<FirstRun>>,
        payer: Payer,
    ) -> Result<(), BrokerError> {
        let entry = self.0.catalog.topic(topic).await?;
        let _in_flight = entry.life.in_flight.begin();
        check_takes_produce(&entry, 1)?;
        let staged = vec![stage(&entry, self.traced(message), &turn(&entry), self)?];
        self.admit(&entry, &staged, &payer, |_, refusal| refusal).await?;
        self.take(&entry, staged, first_run).await
    }

    /// Stores 1 to 1000 messages in order, all or none. Returns how many, once they are synced to disk.
    ///
    /// # Errors
    /// `Message` names the first refused message. Nothing of the batch is kept then.
    pub(crate) async fn produce_batch_unchecked(
        &self,
        topic: &str,
        messages: Vec<Message>,
        first_run: Option<Box<FirstRun>>,
        payer: Payer,
    ) -> Result<usize, BrokerError> {
        let entry = self.0.catalog.topic(topic).await?;
        let _in_flight = entry.life.in_flight.begin();
        check_takes_produce(&entry, messages.len())?;
        if !(1..=MAX_BATCH_MESSAGES).contains(&messages.len()) {
            let reason = format!("1 to {MAX_BATCH_MESSAGES}, not {}", messages.len());
            return Err(BrokerError::invalid("messages", reason));
        }
        let messages = messages.into_iter().map(|message| self.traced(message));
        let staged = stage_all(&entry, messages, self)?;
        let count = staged.len();
        let refused = |index, refusal| BrokerError::Message { index, source: Box::new(refusal) };
        self.admit(&entry, &staged, &payer, refused).await?;
        self.take(&entry, staged, first_run).await?;
        Ok(count)
    }

    /// Checks messages that a caller sends to a topic, and counts them against the quotas. Each way into a topic calls
    /// this before [`take`](Self::take), except the broker's own copies. `refused` makes the error for one message.
    pub(crate) async fn admit(
        &self,
        entry: &TopicEntry,
        staged: &[Staged],
        payer: &Payer,
        refused: impl FnOnce(usize, BrokerError) -> BrokerError,
    ) -> Result<(), BrokerError> {
        self.refuse_missing_partitions(entry, staged).await?;
        if let Some((index, refusal)) = self.refused_by_schema(entry, staged).await? {
            return Err(refused(index, refusal));
        }
        self.refuse_more_waiting(entry, staged)?;
        self.count_against_quotas(entry, staged, payer).await
    }

    /// Removes the request's trace context, unless messages are configured to carry it.
    fn traced(&self, message: Message) -> Message {
        let trace = if self.0.defaults.trace_headers { message.trace } else { Headers::default() };
        Message { trace, ..message }
    }

    /// Stores messages, and with `first_run` a note of their request.
    pub(crate) async fn take(
        &self,
        entry: &TopicEntry,
        mut staged: Vec<Staged>,
        mut first_run: Option<Box<FirstRun>>,
    ) -> Result<(), BrokerError> {
        if entry.topic.record_version < NEWEST_VERSION && staged.iter().any(Staged::is_full) {
            // Boxed: this runs only once for each topic.
            Box::pin(self.in_time(1, self.note_record_version(entry))).await??;
        }
        let sizes: Vec<_> = staged.iter().map(|one| (one.partition, one.payload.len() as u64)).collect();
        let delays = delays(&staged);
        let span = spans::messaging(Operation::Send, &entry.topic.name);
        spans::messages(&span, staged.iter().map(|one| (one.partition.0, one.payload.len())));
        let (_turn, local) = match &self.0.produce_logs.local {
            Some(log) => {
                let turn = entry.life.turns.read().await;
                // The topic may have moved to the bucket since the caller looked it up.
                let topic = &self.0.catalog.same(&entry.topic).await?.topic;
                (Some(turn), topic.settings.is_local().then_some(log))
            }
            None => (None, None),
        };
        if local.is_none() {
            self.wait_for_replica()
                .await
                .inspect_err(|_| entry.life.reject("bucket_away", sizes.len() as u64))?;
        }
        let log = local.unwrap_or(&self.0.produce_logs.main);
        if let Some(first_run) = &mut first_run {
            staged.push(first_run.note(entry, &staged, local.is_some())?);
        }
        let taking = pin!(log.produce(staged).instrument(span));
        // A request with a key runs to its end, or a repeat could be stored too. Its caller has a bound of its own.
        let taken = if local.is_some() || first_run.is_some() {
            taking.await
        } else {
            self.in_time(1, taking).await?
        };
        match &taken {
            Ok(()) => first_run.into_iter().for_each(|first_run| first_run.accepted()),
            Err(error) => entry.life.reject(reason(error), sizes.len() as u64),
        }
        if local.is_none() {
            // Do this after an error too: if another broker has taken over, every commit fails, and the commit's error
            // would only name files.
            self.settled().await?;
        }
        taken?;
        self.count_delays(entry, delays);
        for run in sizes.chunk_by(|(one, _), (next, _)| one == next) {
            if let Some(counters) = run.first().and_then(|(partition, _)| entry.counters(*partition)) {
                counters.produced(run.len() as u64, run.iter().map(|(_, bytes)| bytes).sum());
            }
        }
        Ok(())
    }
}

impl Broker {
    /// Marks the topic as having records that older programs cannot read. Call it before the first such record is
    /// stored.
    pub(crate) async fn note_record_version(&self, entry: &TopicEntry) -> Result<(), BrokerError> {
        let change = TopicChange { record_version: Some(NEWEST_VERSION), ..TopicChange::default() };
        let catalog = &self.0.catalog;
        let topic = catalog.meta().update_topic(&entry.topic.name, entry.topic.id, change).await?;
        let version = topic.version;
        catalog.adopt(topic, version).await.map(drop)
    }
}

/// Fails if the topic takes no new messages from callers.
pub(crate) fn check_takes_produce(entry: &TopicEntry, messages: usize) -> Result<(), BrokerError> {
    // Messages of a topic that is not served would wait in the produce log until its plugins can be built.
    entry.queue().inspect_err(|_| entry.life.reject("unserved", messages as u64))?;
    match &entry.topic.parent {
        Some(link) if link.delay_ms > 0 => {
            entry.life.reject("delayed_child", messages as u64);
            let (topic, parent) = (Arc::clone(&entry.topic.name), Arc::clone(&link.name));
            Err(BrokerError::DelayedChild { topic, parent })
        }
        _ => Ok(()),
    }
}

/// Returns the metric label for a refused produce.
fn reason(error: &ProduceLogError) -> &'static str {
    match error {
        ProduceLogError::Full => "queue_full",
        ProduceLogError::DiskFull(_) => "disk_full",
        ProduceLogError::Failed(_) => "wal_failed",
        ProduceLogError::Closed => "shutting_down",
    }
}

/// Returns the next round-robin partition, which is chosen lazily on first use.
fn turn(entry: &TopicEntry) -> LazyCell<PartitionId, impl FnOnce() -> PartitionId> {
    LazyCell::new(|| entry.life.next_partition(entry.topic.settings.partitions))
}

/// Gives each message of a batch its partition. Messages without key and partition all go to the same one: they stay
/// together and in order, and if the whole batch goes to one partition, it is one commit.
fn stage_all(
    entry: &TopicEntry,
    messages: impl ExactSizeIterator<Item = Message>,
    broker: &Broker,
) -> Result<Vec<Staged>, BrokerError> {
    let turn = turn(entry);
    let mut staged = Vec::with_capacity(messages.len());
    for (index, message) in messages.enumerate() {
        let refused = |source| BrokerError::Message { index, source: Box::new(source) };
        staged.push(stage(entry, message, &turn, broker).map_err(refused)?);
    }
    Ok(staged)
}

/// Gives a message its partition: `turn` if it has neither key nor partition.
fn stage(
    entry: &TopicEntry,
    message: Message,
    turn: &LazyCell<PartitionId, impl FnOnce() -> PartitionId>,
    broker: &Broker,
) -> Result<Staged, BrokerError> {
    let Message { key, payload, partition, deliver, headers, trace } = message;
    headers::check_headers(headers.iter())?;
    let deliver_at = match deliver {
        Some(time) => deliver_at(entry, time, broker.0.runtime.clock().unix_ms())?,
        None => None,
    };
    if payload.is_empty() {
        return Err(BrokerError::invalid("payload", "a message has at least one byte"));
    }
    if payload.len() > MAX_PAYLOAD_BYTES {
        return Err(BrokerError::MessageTooLarge { bytes: payload.len(), limit: MAX_PAYLOAD_BYTES });
    }
    if key.len() > MAX_KEY_BYTES {
        let reason = format!("{} bytes; at most {MAX_KEY_BYTES} are taken", key.len());
        return Err(BrokerError::invalid("key", reason));
    }
    let TopicSettings { partitions, ordered, .. } = entry.topic.settings;
    // Another partition would break the order.
    let pinned = partition.is_some() || ordered;
    let partition = match partition {
        Some(partition) => check_partition(partition, partitions)?,
        None if key.is_empty() => **turn,
        None => partitioner::of_key(&key, partitions),
    };
    let mut headers = headers::with_trace(headers, trace);
    if let Some(at_ms) = deliver_at {
        let due = match deliver {
            Some(DeliverTime::After(pause)) => Some(broker.0.queues.due_after(pause)),
            _ => None,
        };
        headers = headers::with_delivery(&headers, at_ms, due);
    }
    Ok(Staged { pinned, ..entry.staged(partition, key, payload, headers)? })
}

impl TopicEntry {
    /// Prepares a message for a partition of this topic. On an ordered topic, it goes to no other partition.
    #[inline]
    pub(crate) fn staged(
        &self,
        partition: PartitionId,
        key: Bytes,
        payload: Bytes,
        headers: Headers,
    ) -> Result<Staged, BrokerError> {
        let spec = self.spec()?;
        Ok(Staged {
            topic: Arc::clone(&self.topic.name),
            id: self.topic.id,
            partition,
            pinned: self.topic.settings.ordered,
            encrypt_for: spec.codec.encrypts().then(|| Arc::clone(spec)),
            key,
            payload,
            headers,
            created_at_ms: None,
            null_key: false,
            null_payload: false,
        })
    }
}

/// Returns when a message is to be delivered, in Unix milliseconds. `None` for a time that has passed.
fn deliver_at(entry: &TopicEntry, time: DeliverTime, now_ms: i64) -> Result<Option<i64>, BrokerError> {
    let at = match time {
        DeliverTime::At(at) => check_time("deliver_at", at)?,
        DeliverTime::After(pause) => now_ms.saturating_add(millis(pause)),
    };
    let Ok(ahead @ 1..) = u64::try_from(at.saturating_sub(now_ms)) else { return Ok(None) };
    if ahead > MAX_DELAY_MS {
        return Err(BrokerError::invalid("deliver_at", "at most a year ahead"));
    }
    let kept_ms = entry.topic.settings.retention_ms;
    if kept_ms > 0 && ahead >= kept_ms {
        let reason =
            format!("the topic keeps messages for {}, so this one would be deleted first", shown(kept_ms));
        return Err(BrokerError::invalid("deliver_at", reason));
    }
    Ok(Some(at))
}

/// Refuses a time in seconds, which would be read as one in 1970. `name` is the argument that holds it.
pub(crate) fn check_time(name: &'static str, unix_ms: i64) -> Result<i64, BrokerError> {
    time::check(unix_ms).map_err(|error| BrokerError::invalid(name, error.to_string()))
}

pub(crate) fn check_partition(partition: PartitionId, partitions: u32) -> Result<PartitionId, BrokerError> {
    if partition.0 < partitions {
        return Ok(partition);
    }
    Err(BrokerError::invalid("partition", format!("{partition} is not there; the topic has {partitions}")))
}
