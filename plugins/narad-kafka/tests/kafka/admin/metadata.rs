//! Metadata and DescribeCluster.

use kafka_protocol::{
    ResponseError::{
        InvalidTopicException, LeaderNotAvailable, TopicAuthorizationFailed, UnknownTopicId,
        UnknownTopicOrPartition,
    },
    messages::{
        DescribeClusterRequest, MetadataRequest, MetadataResponse, metadata_request::MetadataRequestTopic,
    },
};
use narad_broker::Action;
use uuid::Uuid;

use super::requests::{error, metadata_of};
use crate::rig::Bed;

fn names(metadata: &MetadataResponse) -> Vec<&str> {
    metadata.topics.iter().map(|topic| topic.name.as_ref().unwrap().as_str()).collect()
}

#[tokio::test]
async fn ka_41_each_version_lists_all_topics_with_one_replica() {
    let bed = Bed::start().await;
    bed.create_topic("a.b", 2).await;
    bed.create_topic("c", 1).await;
    let mut client = bed.client().await;

    for version in 0..=12 {
        let metadata =
            client.call(version, MetadataRequest::default().with_topics((version == 0).then(Vec::new))).await;

        assert_eq!(names(&metadata), ["a.b", "c"]);
        let node = metadata.brokers[0].node_id;
        let [_, second] = &metadata.topics[0].partitions[..] else { panic!("{metadata:?}") };
        assert_eq!((second.partition_index, second.leader_id, second.leader_epoch), (1, node, -1));
        assert_eq!([&second.replica_nodes, &second.isr_nodes], [&[node]; 2]);
    }
    assert!(client.call(1, metadata_of(&[])).await.topics.is_empty());
}

#[tokio::test]
async fn ka_40_an_id_has_narads_id_and_ends_with_its_topic() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let topic = bed.session.topic("t").await.unwrap();
    let mut client = bed.client().await;
    let by_id = |id| {
        let topic = MetadataRequestTopic::default().with_name(None).with_topic_id(id);
        MetadataRequest::default().with_topics(Some(vec![topic]))
    };

    let id = client.call(12, metadata_of(&["t"])).await.topics[0].topic_id;

    assert_eq!(id.as_u64_pair().1, topic.id.get());
    assert_eq!(names(&client.call(12, by_id(id)).await), ["t"]);
    let foreign = client.call(12, by_id(Uuid::from_u64_pair(1, topic.id.get()))).await;
    assert_eq!(error(foreign.topics[0].error_code), Some(UnknownTopicId));
    bed.session.delete_topic(&topic).await.unwrap();
    bed.create_topic("t", 1).await;
    assert_eq!(error(client.call(12, by_id(id)).await.topics[0].error_code), Some(UnknownTopicId));
}

#[tokio::test]
async fn ka_42_a_missing_topic_is_created_if_the_request_and_the_setting_allow_it() {
    let bed = Bed::start_with(|broker, _| broker.topic.default_partitions = 5).await;
    let strict = Bed::start_with(|_, kafka| kafka.auto_create_topics = false).await;
    let mut client = bed.client().await;

    let not_asked = client.call(12, metadata_of(&["t"]).with_allow_auto_topic_creation(false)).await;
    let not_allowed = strict.client().await.call(12, metadata_of(&["t"])).await;
    let asked = client.call(12, metadata_of(&["t", "t", "T", "a b", "__consumer_offsets"])).await;

    assert_eq!(error(not_asked.topics[0].error_code), Some(UnknownTopicOrPartition));
    assert_eq!(error(not_allowed.topics[0].error_code), Some(UnknownTopicOrPartition));
    let errors = Vec::from_iter(asked.topics.iter().map(|topic| error(topic.error_code)));
    assert_eq!(
        errors,
        [None, Some(InvalidTopicException), Some(InvalidTopicException), Some(UnknownTopicOrPartition)]
    );
    assert_eq!(asked.topics[0].partitions.len(), 5);
}

#[tokio::test]
async fn ka_42_a_new_topic_has_one_partition_unless_the_operator_has_set_a_default() {
    let unset = Bed::start().await;
    let set = Bed::start_with(|broker, _| broker.topic.names_partitions = true).await;

    for (bed, expected) in [(unset, 1), (set, 3)] {
        let answer = bed.client().await.call(12, metadata_of(&["t"])).await;

        assert_eq!(answer.topics[0].partitions.len(), expected);
    }
}

#[tokio::test]
async fn ka_42_a_request_creates_at_most_100_topics_and_the_next_one_goes_on() {
    let bed = Bed::start_with(|broker, _| broker.topic.default_partitions = 1).await;
    let mut client = bed.client().await;
    let names = Vec::from_iter((0..=100).map(|number| format!("t{number}")));
    let request = metadata_of(&Vec::from_iter(names.iter().map(String::as_str)));
    let errors = |answer: MetadataResponse| {
        Vec::from_iter(answer.topics.iter().filter_map(|topic| error(topic.error_code)))
    };

    assert_eq!(errors(client.call(12, request.clone()).await), [LeaderNotAvailable]);
    assert!(bed.session.topic("t100").await.is_err());

    assert_eq!(errors(client.call(12, request).await), []);
}

#[tokio::test]
async fn ka_42_ka_71_a_user_sees_and_creates_only_what_its_grants_name() {
    let bed = Bed::start_secure().await;
    bed.create_topic("read", 1).await;
    bed.create_topic("secret", 1).await;
    let mut ann = bed.user("ann", &[(Action::Consume, "read*"), (Action::Create, "own")]).await;

    let named = ann.call(12, metadata_of(&["own", "read-later", "secret", "other"])).await;
    let all = MetadataRequest::default().with_topics(None).with_include_topic_authorized_operations(true);
    let all = ann.call(12, all).await;

    let errors = Vec::from_iter(named.topics.iter().map(|topic| error(topic.error_code)));
    let forbidden = Some(TopicAuthorizationFailed);
    assert_eq!(errors, [None, Some(UnknownTopicOrPartition), forbidden, forbidden]);
    assert_eq!(names(&all), ["own", "read"]);
    // READ, DESCRIBE and DESCRIBE_CONFIGS.
    assert_eq!(all.topics[1].topic_authorized_operations, 1 << 3 | 1 << 8 | 1 << 10);
}

#[tokio::test]
async fn ka_80_the_cluster_id_is_that_of_the_data_and_survives_a_power_loss() {
    let bed = Bed::start().await;
    let described = bed.client().await.call(1, DescribeClusterRequest::default()).await;
    let other = Bed::start().await.client().await.call(0, DescribeClusterRequest::default()).await;

    let bed = bed.crash().await;

    let metadata = bed.client().await.call(12, MetadataRequest::default()).await;
    assert_eq!(metadata.cluster_id.as_ref(), Some(&described.cluster_id));
    assert_eq!(described.cluster_id.len(), 22);
    assert_ne!(described.cluster_id, other.cluster_id);
    assert_eq!(described.brokers[0].broker_id, described.controller_id);
}
