//! What clients of Kafka have left with a release: the position of a group, and the sequences of a producer.

use base64::{Engine, prelude::BASE64_STANDARD};
use kafka_protocol::messages::{GroupId, OffsetFetchRequest, offset_fetch_request::OffsetFetchRequestTopic};
use serde::Deserialize;
use test_support::{
    kafka_client::{Client, name, produce_request, text},
    real_broker::Broker,
};

use super::listening_on;

/// All of it is about partition 0 of this topic.
const TOPIC: &str = "records";

#[derive(Deserialize)]
pub(super) struct Kafka {
    /// The last batch of an idempotent producer, in base64.
    last_batch: String,
    its_offset: i64,
    group: String,
    committed: i64,
    note: String,
}

impl Kafka {
    pub(super) async fn assert_whole(&self, broker: &Broker) {
        let mut client = Client::connect(listening_on(broker, "kafka").await).await;
        client.log_in("admin", "admin-password").await;

        let topic = OffsetFetchRequestTopic::default().with_name(name(TOPIC)).with_partition_indexes(vec![0]);
        let fetch = OffsetFetchRequest::default().with_group_id(GroupId(text(&self.group)));
        let fetched = client.call(7, fetch.with_topics(Some(vec![topic]))).await;
        let position = &fetched.topics[0].partitions[0];
        assert_eq!(
            (position.committed_offset, &position.metadata),
            (self.committed, &Some(text(&self.note)))
        );

        let batch = BASE64_STANDARD.decode(&self.last_batch).unwrap();
        let repeated = client.call(9, produce_request(TOPIC, 0, batch.into())).await;
        let answer = &repeated.responses[0].partition_responses[0];
        assert_eq!((answer.error_code, answer.base_offset), (0, self.its_offset));
    }
}
