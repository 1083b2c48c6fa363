//! Short forms of the requests about groups.

use bytes::{BufMut, Bytes};
use kafka_protocol::{
    ResponseError,
    messages::{
        ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, DeleteGroupsRequest,
        DescribeGroupsRequest, GroupId, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
        ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest, SyncGroupRequest,
        consumer_group_heartbeat_request::TopicPartitions,
        describe_groups_response::DescribedGroup,
        join_group_request::JoinGroupRequestProtocol,
        offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch_request::OffsetFetchRequestTopic,
        sync_group_request::SyncGroupRequestAssignment,
    },
};

use crate::rig::{Client, name, text};

/// The error of an answer; `None` if there is none.
pub(crate) type Error = Option<ResponseError>;

pub(crate) fn error(code: i16) -> Error {
    ResponseError::try_from_code(code)
}

pub(crate) fn id(group: &str) -> GroupId {
    GroupId(text(group))
}

/// Returns a consumer's subscription to one topic, or with `partitions` its assignment.
pub(crate) fn embedded(topic: &str, partitions: Option<&[i32]>) -> Bytes {
    let mut bytes = vec![0, 0, 0, 0, 0, 1];
    bytes.put_u16(topic.len() as u16);
    bytes.put_slice(topic.as_bytes());
    if let Some(partitions) = partitions {
        bytes.put_u32(partitions.len() as u32);
        partitions.iter().for_each(|&partition| bytes.put_i32(partition));
    }
    bytes.put_i32(-1);
    bytes.into()
}

pub(crate) fn join(group: &str, topic: &str) -> JoinGroupRequest {
    let range =
        JoinGroupRequestProtocol::default().with_name(text("range")).with_metadata(embedded(topic, None));
    JoinGroupRequest::default()
        .with_group_id(id(group))
        .with_session_timeout_ms(600_000)
        .with_rebalance_timeout_ms(600_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![range])
}

pub(crate) fn sync(group: &str, member: &str, generation: i32) -> SyncGroupRequest {
    SyncGroupRequest::default()
        .with_group_id(id(group))
        .with_member_id(text(member))
        .with_generation_id(generation)
}

/// The sync of a leader of generation 1 that gives itself partition 0 of `topic`.
pub(crate) fn assigning(group: &str, member: &str, topic: &str) -> SyncGroupRequest {
    let own = SyncGroupRequestAssignment::default()
        .with_member_id(text(member))
        .with_assignment(embedded(topic, Some(&[0])));
    sync(group, member, 1).with_assignments(vec![own])
}

/// The first heartbeat of a member of KIP-848.
pub(crate) fn enter(group: &str, member: &str, topic: &str) -> ConsumerGroupHeartbeatRequest {
    beat(group, member, 0)
        .with_rebalance_timeout_ms(600_000)
        .with_subscribed_topic_names(Some(vec![name(topic)]))
        .with_topic_partitions(Some(Vec::new()))
}

pub(crate) fn beat(group: &str, member: &str, epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(id(group))
        .with_member_id(text(member))
        .with_member_epoch(epoch)
}

/// Makes a heartbeat say that its member has what `answer` has assigned.
pub(crate) fn holding(
    beat: ConsumerGroupHeartbeatRequest,
    answer: &ConsumerGroupHeartbeatResponse,
) -> ConsumerGroupHeartbeatRequest {
    let topics = answer.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
    let topics = topics.map(|one| {
        TopicPartitions::default().with_topic_id(one.topic_id).with_partitions(one.partitions.clone())
    });
    beat.with_topic_partitions(Some(topics.collect()))
}

/// Returns the numbers of the partitions that an answer assigns.
pub(crate) fn assigned(answer: &ConsumerGroupHeartbeatResponse) -> Vec<i32> {
    let topics = answer.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
    topics.flat_map(|topic| topic.partitions.clone()).collect()
}

/// A member's commit in partition 0 of the topic `t`.
pub(crate) fn commit_of(group: &str, member: &str, epoch: i32) -> OffsetCommitRequest {
    commit(group, &[("t", 0, 1)]).with_member_id(text(member)).with_generation_id_or_member_epoch(epoch)
}

/// A commit of a client that is no member. Each entry is a topic, a partition and an offset.
pub(crate) fn commit(group: &str, offsets: &[(&str, i32, i64)]) -> OffsetCommitRequest {
    let topic = |&(topic, partition, offset): &(&str, i32, i64)| {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(partition)
            .with_committed_offset(offset);
        OffsetCommitRequestTopic::default().with_name(name(topic)).with_partitions(vec![partition])
    };
    OffsetCommitRequest::default().with_group_id(id(group)).with_topics(offsets.iter().map(topic).collect())
}

pub(crate) fn fetch(group: &str, topic: &str, partitions: &[i32]) -> OffsetFetchRequest {
    let topic =
        OffsetFetchRequestTopic::default().with_name(name(topic)).with_partition_indexes(partitions.to_vec());
    OffsetFetchRequest::default().with_group_id(id(group)).with_topics(Some(vec![topic]))
}

impl Client {
    /// Becomes the only member of a classic group, with partition 0 of `topic`. Returns its id; the generation is 1.
    pub(crate) async fn lead(&mut self, request: JoinGroupRequest, topic: &str) -> String {
        let group = request.group_id.clone();
        let joined = self.call(3, request).await;
        assert_eq!((error(joined.error_code), joined.generation_id), (None, 1));
        let synced = self.call(3, assigning(&group, &joined.member_id, topic)).await;
        assert_eq!(error(synced.error_code), None);
        joined.member_id.to_string()
    }

    pub(crate) async fn heartbeat(&mut self, group: &str, member: &str, generation: i32) -> Error {
        let request = HeartbeatRequest::default().with_group_id(id(group)).with_member_id(text(member));
        error(self.call(4, request.with_generation_id(generation)).await.error_code)
    }

    pub(crate) async fn leave(&mut self, group: &str, member: &str) -> Error {
        let request = LeaveGroupRequest::default().with_group_id(id(group)).with_member_id(text(member));
        error(self.call(2, request).await.error_code)
    }

    /// Returns the error of each partition.
    pub(crate) async fn commit(&mut self, request: OffsetCommitRequest) -> Vec<Error> {
        let topics = self.call(9, request).await.topics;
        topics.iter().flat_map(|topic| &topic.partitions).map(|one| error(one.error_code)).collect()
    }

    /// Returns the committed offset in partition 0.
    pub(crate) async fn committed(&mut self, group: &str, topic: &str) -> Result<i64, ResponseError> {
        let fetched = self.call(7, fetch(group, topic, &[0])).await;
        error(fetched.error_code).map_or(Ok(()), Err)?;
        let partition = &fetched.topics[0].partitions[0];
        error(partition.error_code).map_or(Ok(partition.committed_offset), Err)
    }

    /// Returns the id, the type and the state of each group, with spaces between them.
    pub(crate) async fn listed_groups(&mut self) -> Vec<String> {
        let groups = self.call(5, ListGroupsRequest::default()).await.groups;
        groups
            .iter()
            .map(|one| format!("{} {} {}", one.group_id.0, one.group_type, one.group_state))
            .collect()
    }

    pub(crate) async fn describe_group(&mut self, group: &str) -> DescribedGroup {
        self.call(5, DescribeGroupsRequest::default().with_groups(vec![id(group)])).await.groups.remove(0)
    }

    pub(crate) async fn delete_group(&mut self, group: &str) -> Error {
        error(
            self.call(2, DeleteGroupsRequest::default().with_groups_names(vec![id(group)])).await.results[0]
                .error_code,
        )
    }
}
