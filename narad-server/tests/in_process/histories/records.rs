//! The calls that the Kafka front end makes, in the place of those of `/v1`. Only the owner of a partition takes them.

use narad_queue::partitioner;
use narad_server::{
    broker::{Appended, BrokerError, Message, NewRecord, PartitionId, RecordBatch, Sequence, Session},
    security::Caller,
};

use crate::histories::{
    history::{History, Patience},
    model::ORDERS,
};

/// A partition remembers a producer for a day.
const REMEMBERED_MS: i64 = 24 * 3600 * 1000;

/// A batch that was stored.
pub(crate) struct StoredBatch {
    batch: RecordBatch,
    answer: Appended,
    at_ms: i64,
}

/// Returns the partition that Java's client picks for `key`, as an ordered or compacted topic does.
pub(crate) fn as_in_java(key: &[u8], partitions: u32) -> PartitionId {
    let mix = |number: u32| number.wrapping_mul(0x5BD1_E995);
    let mut hash = 0x9747_B28C ^ key.len() as u32;
    for bytes in key.chunks(4) {
        let word = bytes.iter().rfold(0, |word: u32, &byte| (word << 8) | u32::from(byte));
        hash =
            if bytes.len() == 4 { mix(hash) ^ mix(mix(word) ^ (mix(word) >> 24)) } else { mix(hash ^ word) };
    }
    hash = mix(hash ^ (hash >> 13));
    PartitionId(((hash ^ (hash >> 15)) & 0x7FFF_FFFF) % partitions)
}

impl History {
    /// Returns true if these messages go to their partition as a batch of records.
    pub(crate) fn is_turn_of_records(&self, messages: &[Message]) -> bool {
        let is_like_first =
            |one: &Message| one.key == messages[0].key && one.partition == messages[0].partition;
        // The first key decides the topic's hash, and the model expects the one that the broker picks.
        let has_keys = self.model.topics[ORDERS].records.values().any(|one| !one.record.key.is_empty());
        self.sent.len() % 3 == 1
            && (has_keys || messages[0].key.is_empty())
            && self.model.broken.is_none()
            && messages.iter().all(|one| one.deliver.is_none() && is_like_first(one))
    }

    /// Appends messages of one key as the first batch of a new producer.
    pub(crate) async fn append_records(
        &mut self,
        producer: u64,
        messages: &[Message],
    ) -> Result<(), BrokerError> {
        let at_ms = self.machine.now_ms();
        let settings = self.machine.session().topic(ORDERS).await?.settings;
        let partitions = settings.partitions;
        let partition = messages[0].partition.unwrap_or_else(|| match &*messages[0].key {
            [] => PartitionId(producer as u32 % partitions),
            key if settings.ordered => as_in_java(key, partitions),
            key => partitioner::of_key(key, partitions),
        });
        let record = |message: &Message| {
            let key = Some(message.key.clone()).filter(|key| !key.is_empty());
            let mut record = NewRecord::new(key, Some(message.payload.clone()));
            record.created_at_ms = Some(at_ms);
            record
        };
        let mut batch = RecordBatch::new(partition, messages.iter().map(record).collect());
        batch.sequence = Some(Sequence::new(producer, 0, 0));
        let answer = self.append(&batch).await?;
        self.last_batch = Some(StoredBatch { batch, answer, at_ms });
        Ok(())
    }

    /// Sends the last batch again, unless its partition may have lost or forgotten it.
    pub(crate) async fn repeat_batch(&mut self) {
        let Some(last) = self.last_batch.as_ref().filter(|_| self.model.broken.is_none()) else { return };
        let answer = self.append(&last.batch).await.unwrap();
        assert!(answer.is_repeat && answer.offsets == last.answer.offsets, "a repeat got {answer:?}");
    }

    /// Forgets the last batch if a step `may_lose` records, or if it is old.
    pub(crate) fn age_batch(&mut self, may_lose: bool) {
        let now_ms = self.machine.now_ms();
        self.last_batch.take_if(|last| may_lose || now_ms - last.at_ms >= REMEMBERED_MS);
    }

    async fn append(&self, batch: &RecordBatch) -> Result<Appended, BrokerError> {
        self.at_owner(async |session| session.appender()?.begin(ORDERS, batch.clone()).await?.stored().await)
            .await
    }

    /// Makes a call at each broker in turn, until one is the owner.
    async fn at_owner<T>(
        &self,
        call: impl AsyncFn(&Session) -> Result<T, BrokerError>,
    ) -> Result<T, BrokerError> {
        use BrokerError::{Away, Moved, NotOwner, ShuttingDown};
        let patience = Patience::new();
        loop {
            for broker in self.machine.brokers() {
                match call(&broker.session(Caller::anybody())).await {
                    Err(NotOwner { .. } | Away(_) | Moved(_) | ShuttingDown) => {}
                    // A step of the clock ends the requests to the bucket that are under way.
                    Err(error) if error.to_string().contains("no answer in time") => {}
                    answer => return answer,
                }
            }
            patience.wait("no broker owns the partition").await;
        }
    }
}
