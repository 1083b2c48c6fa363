//! DeleteRecords, DescribeLogDirs and ListPartitionReassignments.

use kafka_protocol::{
    ResponseError::{
        self, OffsetOutOfRange, PolicyViolation, TopicAuthorizationFailed, UnknownTopicOrPartition,
    },
    messages::{
        DeleteRecordsRequest, DescribeLogDirsRequest, ListPartitionReassignmentsRequest,
        delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
        describe_log_dirs_request::DescribableLogDirTopic,
    },
};
use narad_broker::Action;

use super::requests::{create, error, new_topic};
use crate::rig::{Batch, Bed, Client, name};

/// Returns the new oldest offset.
async fn delete_below(
    client: &mut Client,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<i64, ResponseError> {
    let partition = DeleteRecordsPartition::default().with_partition_index(partition).with_offset(offset);
    let topic = DeleteRecordsTopic::default().with_name(name(topic)).with_partitions(vec![partition]);
    let answer = client.call(2, DeleteRecordsRequest::default().with_topics(vec![topic])).await;
    let partition = &answer.topics[0].partitions[0];
    error(partition.error_code).map_or(Ok(partition.low_watermark), Err)
}

#[tokio::test]
async fn ka_46_delete_records_trims_up_to_the_high_watermark_and_survives_a_power_loss() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;
    client.put("t", Batch::of_values(&["a", "b", "c"])).await.unwrap();

    assert_eq!(delete_below(&mut client, "t", 0, 2).await, Ok(2));

    let bed = bed.crash().await;
    let mut client = bed.client().await;
    assert_eq!(delete_below(&mut client, "t", 0, 1).await, Ok(2));
    assert_eq!(client.get("t", 2).await.values(), ["c"]);
    assert_eq!(delete_below(&mut client, "t", 0, 4).await, Err(OffsetOutOfRange));
    assert_eq!(delete_below(&mut client, "t", 0, -2).await, Err(OffsetOutOfRange));
    assert_eq!(delete_below(&mut client, "t", 0, -1).await, Ok(3));
    for (topic, partition) in [("t", 1), ("t", -1), ("missing", 0)] {
        assert_eq!(delete_below(&mut client, topic, partition, 0).await, Err(UnknownTopicOrPartition));
    }
}

#[tokio::test]
async fn ka_46_delete_records_needs_the_owner_and_a_policy_with_delete() {
    let bed = Bed::start_secure().await;
    bed.create_topic("foreign", 1).await;
    let mut ann = bed.user("ann", &[(Action::Create, "*"), (Action::Consume, "*")]).await;
    create(&mut ann, new_topic("compact", 1, &[("cleanup.policy", "compact")])).await;
    create(&mut ann, new_topic("both", 1, &[("cleanup.policy", "compact,delete")])).await;

    assert_eq!(delete_below(&mut ann, "foreign", 0, -1).await, Err(TopicAuthorizationFailed));
    assert_eq!(delete_below(&mut ann, "compact", 0, -1).await, Err(PolicyViolation));
    assert_eq!(delete_below(&mut ann, "both", 0, -1).await, Ok(0));
}

#[tokio::test]
async fn ka_47_one_directory_has_the_sizes_of_what_the_caller_may_see() {
    let bed = Bed::start_secure().await;
    bed.create_topic("t", 2).await;
    bed.create_topic("secret", 1).await;
    let mut ann = bed.user("ann", &[(Action::Produce, "t")]).await;
    ann.put("t", Batch::of_values(&["a"])).await.unwrap();
    let named = ["t", "secret", "missing"]
        .map(|topic| DescribableLogDirTopic::default().with_topic(name(topic)).with_partitions(vec![0, 7]));

    for (topics, expected) in [(None, &[(0, true), (1, false)][..]), (Some(named.into()), &[(0, true)])] {
        let answer = ann.call(4, DescribeLogDirsRequest::default().with_topics(topics)).await;

        let [directory] = &answer.results[..] else { panic!("{answer:?}") };
        let [topic] = &directory.topics[..] else { panic!("{answer:?}") };
        let sizes = topic
            .partitions
            .iter()
            .map(|partition| (partition.partition_index, partition.partition_size > 0));
        assert_eq!((topic.name.as_str(), &Vec::from_iter(sizes)[..]), ("t", expected));
    }
    let moves = ann.call(0, ListPartitionReassignmentsRequest::default()).await;
    assert_eq!((moves.error_code, moves.topics.len()), (0, 0));
}

#[tokio::test]
async fn ka_47_the_directory_has_the_size_of_its_disk_and_the_free_part() {
    let bed = Bed::start().await;
    bed.disk.set_capacity(Some(1 << 40));

    let directory = bed.client().await.call(4, DescribeLogDirsRequest::default()).await.results.remove(0);

    assert_eq!(directory.total_bytes, 1 << 40);
    assert!((1 << 39..1 << 40).contains(&directory.usable_bytes), "{directory:?}");
}
