//! A transactional id of a release: what its coordinator must know, and the requests of its producers.

use bytes::{Bytes, BytesMut};
use kafka_protocol::{
    ResponseError,
    messages::{
        DescribeTransactionsRequest, EndTxnRequest, GroupId, InitProducerIdRequest, OffsetFetchRequest,
        ProducerId, TransactionalId, describe_transactions_response::TransactionState,
        offset_fetch_request::OffsetFetchRequestTopic,
    },
    records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType},
};
use serde::Deserialize;
use test_support::kafka_client::{Client, name, produce_request, text};

use super::requests::{call, call_until_final};

/// Each transaction has moved the group of its own name in this topic.
const INPUT: &str = "records";
const TIMEOUT_MS: i32 = 60_000;

/// How a transaction has ended. The last three were open, and say how they end in the test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Fate {
    Committed,
    Aborted,
    /// Its producer asks to commit it.
    Resumed,
    /// A new producer takes its id.
    Replaced,
    /// Its timeout is over, and no request names it.
    TimedOut,
}

/// The only transaction of an id.
#[derive(Deserialize)]
pub(super) struct Transaction {
    pub(super) id: String,
    pub(super) fate: Fate,
    producer: i64,
    epoch: i16,
}

impl Transaction {
    fn transactional_id(&self) -> TransactionalId {
        TransactionalId(text(&self.id))
    }

    async fn describe(&self, client: &mut Client) -> TransactionState {
        let request =
            DescribeTransactionsRequest::default().with_transactional_ids(vec![self.transactional_id()]);
        let answer = call_until_final(client, 0, request, |answer| answer.transaction_states[0].error_code);
        answer.await.transaction_states.remove(0)
    }

    /// Checks that the coordinator knows the producer, the outcome and the owner. `other_user` may produce too.
    pub(super) async fn assert_known(&self, owner: &mut Client, other_user: &mut Client) {
        let id = &self.id;
        let known = self.describe(owner).await;
        assert_eq!(known.error_code, 0, "{id}");
        assert_eq!(known.producer_id.0, self.producer, "{id}");
        assert_eq!(known.transaction_timeout_ms, TIMEOUT_MS, "{id}");
        let state = known.transaction_state.as_str();
        match (self.fate, state) {
            (Fate::Committed, "CompleteCommit")
            | (Fate::Aborted, "CompleteAbort")
            | (Fate::Resumed | Fate::Replaced, "Ongoing") => {
                assert_eq!(known.producer_epoch, self.epoch, "{id}")
            }
            // A broker may abort a transaction that begins in its future. That fences the producer.
            (Fate::Resumed | Fate::Replaced, "PrepareAbort" | "CompleteAbort") => {
                assert!(known.producer_epoch > self.epoch, "{id}");
            }
            _ => panic!("{id} is {state}"),
        }

        let refused = self.describe(other_user).await;
        assert_eq!(refused.error_code, ResponseError::TransactionalIdAuthorizationFailed.code(), "{id}");
    }

    /// Checks the offset of the group. With `waits`, no offset may stay pending.
    pub(super) async fn assert_offset(&self, client: &mut Client, is_committed: bool, waits: bool) {
        let topic = OffsetFetchRequestTopic::default().with_name(name(INPUT)).with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(text(&self.id)))
            .with_topics(Some(vec![topic]))
            .with_require_stable(waits);
        let answer = call(client, 7, request, |answer| match answer.error_code {
            0 => answer.topics[0].partitions[0].error_code,
            error => error,
        })
        .await;

        let position = &answer.topics[0].partitions[0];
        let (offset, note) = if is_committed { (4, "within") } else { (1, "before") };
        assert_eq!(position.committed_offset, offset, "{}", self.id);
        assert_eq!(position.metadata, Some(text(note)), "{}", self.id);
    }

    /// Asks to commit, as the producer of the transaction. Returns the refusal, if there is one.
    pub(super) async fn commit(&self, client: &mut Client) -> Option<ResponseError> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.transactional_id())
            .with_producer_id(ProducerId(self.producer))
            .with_producer_epoch(self.epoch)
            .with_committed(true);
        let answer = call_until_final(client, 5, request, |answer| answer.error_code).await;
        ResponseError::try_from_code(answer.error_code)
    }

    /// Starts a new producer of the id, which aborts what is open. Returns its transaction.
    pub(super) async fn next(&self, client: &mut Client) -> Self {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.transactional_id()))
            .with_transaction_timeout_ms(TIMEOUT_MS);
        let answer = call(client, 4, request, |answer| answer.error_code).await;
        Self {
            id: self.id.clone(),
            fate: Fate::Resumed,
            producer: answer.producer_id.0,
            epoch: answer.producer_epoch,
        }
    }

    /// Sends the producer's first record for a partition, with its value as its key.
    pub(super) async fn send(&self, client: &mut Client, topic: &str, partition: i32, value: &str) {
        let value = Some(Bytes::from(value.to_owned()));
        let record = Record {
            transactional: true,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: -1,
            producer_id: self.producer,
            producer_epoch: self.epoch,
            timestamp_type: TimestampType::Creation,
            offset: 0,
            sequence: 0,
            timestamp: 1,
            key: value.clone(),
            value,
            headers: Default::default(),
        };
        let mut batch = BytesMut::new();
        let options = RecordEncodeOptions { version: 2, compression: Compression::None };
        RecordBatchEncoder::encode(&mut batch, [&record], &options).unwrap();

        // From version 12 on, Produce adds its partition to the transaction.
        let request = produce_request(topic, partition, batch.freeze())
            .with_transactional_id(Some(self.transactional_id()));
        call(client, 12, request, |answer| answer.responses[0].partition_responses[0].error_code).await;
    }
}
