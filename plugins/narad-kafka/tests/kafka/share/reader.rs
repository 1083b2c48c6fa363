//! A share consumer that sends one request at a time.

use std::time::Duration;

use kafka_protocol::messages::{
    GroupId, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
    ShareGroupHeartbeatRequest,
    share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch},
    share_fetch_request::{FetchPartition, FetchTopic},
    share_group_heartbeat_response::TopicPartitions,
};
use narad_broker::{Consume, Delivery, GroupStart, Message, PartitionId};
use uuid::Uuid;

use crate::rig::{Bed, Client, PATIENCE, fetched, name, text};

pub(super) const GAP: i8 = 0;
pub(super) const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
pub(super) const REJECT: i8 = 3;
pub(super) const RENEW: i8 = 4;

pub(super) struct Reader {
    pub(super) client: Client,
    group: String,
    /// The member id that names its session.
    session: String,
    /// The partitions that its session opens with.
    pub(super) assigned: Vec<(Uuid, Vec<i32>)>,
    /// The epoch of its next request.
    pub(super) epoch: i32,
}

pub(super) fn heartbeat(group: &str, member: &str, epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_member_id(text(member))
        .with_member_epoch(epoch)
}

pub(super) fn join(group: &str, member: &str, topics: &[&str]) -> ShareGroupHeartbeatRequest {
    heartbeat(group, member, 0)
        .with_subscribed_topic_names(Some(topics.iter().map(|topic| name(topic)).collect()))
}

pub(super) async fn append(bed: &Bed, topic: &str, partition: u32, values: &[&str]) {
    let messages =
        values.iter().map(|value| Message { payload: value.to_string().into(), ..Message::default() });
    bed.session.producer(topic).unwrap().append(PartitionId(partition), messages.collect()).await.unwrap();
}

/// Leases what a group of `/v1` has now.
pub(super) async fn consume_in_v1(bed: &Bed, topic: &str, group: &str) -> Vec<Delivery> {
    let consumer = bed.session.consumer(topic).unwrap().in_group(group, GroupStart::Earliest);
    consumer.consume(Consume { max: 100, max_bytes: 1 << 20, ..Consume::default() }).await.unwrap()
}

/// Returns each record as `VALUE#DELIVERIES`. Checks that the answer has exactly the records that it has acquired.
pub(super) fn records(response: &ShareFetchResponse) -> Vec<String> {
    assert_eq!(response.error_code, 0, "{response:?}");
    let mut all = Vec::new();
    for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
        assert!(partition.records.is_some());
        let found = fetched(&partition.records);
        let runs = partition.acquired_records.iter();
        let (offsets, counts): (Vec<_>, Vec<_>) = runs
            .flat_map(|run| (run.first_offset..=run.last_offset).map(|at| (at, run.delivery_count)))
            .unzip();
        assert_eq!(offsets, found.offsets);
        all.extend(found.values().iter().zip(counts).map(|(value, count)| format!("{value}#{count}")));
    }
    all
}

impl Reader {
    /// Joins a group.
    pub(super) async fn join(bed: &Bed, group: &str, topics: &[&str]) -> Self {
        Self::join_as(bed.client().await, group, topics).await
    }

    pub(super) async fn join_as(mut client: Client, group: &str, topics: &[&str]) -> Self {
        let joined = client.call(1, join(group, "m", topics)).await;
        assert_eq!(joined.error_code, 0, "{joined:?}");
        Self::new(client, group, joined.assignment.unwrap().topic_partitions)
    }

    pub(super) fn new(client: Client, group: &str, assigned: Vec<TopicPartitions>) -> Self {
        let assigned = assigned.into_iter().map(|topic| (topic.topic_id, topic.partitions)).collect();
        Self {
            client,
            group: group.to_owned(),
            session: rand::random::<u64>().to_string(),
            assigned,
            epoch: 0,
        }
    }

    /// Returns its next ShareFetch, which does not wait.
    pub(super) fn next_fetch(&mut self) -> ShareFetchRequest {
        let topics = self.assigned.iter().filter(|_| self.epoch == 0).map(|(id, partitions)| {
            let partitions =
                partitions.iter().map(|&index| FetchPartition::default().with_partition_index(index));
            FetchTopic::default().with_topic_id(*id).with_partitions(partitions.collect())
        });
        let request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text(&self.group))))
            .with_member_id(Some(text(&self.session)))
            .with_share_session_epoch(self.epoch)
            .with_max_records(100)
            .with_topics(topics.collect());
        self.epoch += 1;
        request
    }

    pub(super) async fn fetch_with(
        &mut self,
        adjust: impl FnOnce(ShareFetchRequest) -> ShareFetchRequest,
    ) -> ShareFetchResponse {
        let request = adjust(self.next_fetch());
        self.client.call(2, request).await
    }

    /// Returns the records that are there now.
    pub(super) async fn poll(&mut self) -> Vec<String> {
        records(&self.fetch_with(|request| request).await)
    }

    /// Waits for records.
    pub(super) async fn wait(&mut self) -> Vec<String> {
        records(&self.fetch_with(|request| request.with_max_wait_ms(millis(PATIENCE))).await)
    }

    /// Returns its next ShareAcknowledge, for partition 0 of its first topic. A batch is its first and last offset, and its types.
    pub(super) fn next_ack(&mut self, batches: &[(i64, i64, &[i8])]) -> ShareAcknowledgeRequest {
        let batches = Vec::from_iter(batches.iter().map(|&(first, last, types)| {
            let batch = AcknowledgementBatch::default().with_first_offset(first).with_last_offset(last);
            batch.with_acknowledge_types(types.to_vec())
        }));
        let renews = batches.iter().any(|batch| batch.acknowledge_types.contains(&RENEW));
        let partition = AcknowledgePartition::default().with_acknowledgement_batches(batches);
        let topic =
            AcknowledgeTopic::default().with_topic_id(self.assigned[0].0).with_partitions(vec![partition]);
        self.epoch += 1;
        ShareAcknowledgeRequest::default()
            .with_group_id(Some(GroupId(text(&self.group))))
            .with_member_id(Some(text(&self.session)))
            .with_share_session_epoch(self.epoch - 1)
            .with_is_renew_ack(renews)
            .with_topics(vec![topic])
    }

    /// Acknowledges, and returns the partition's error code.
    pub(super) async fn ack(&mut self, batches: &[(i64, i64, &[i8])]) -> i16 {
        let request = self.next_ack(batches);
        code_of(&self.client.call(2, request).await)
    }
}

pub(super) fn code_of(response: &ShareAcknowledgeResponse) -> i16 {
    assert_eq!(response.error_code, 0, "{response:?}");
    response.responses[0].partitions[0].error_code
}

pub(super) fn millis(time: Duration) -> i32 {
    time.as_millis().try_into().unwrap()
}
