//! CreateTopics, CreatePartitions and DeleteTopics.

use kafka_protocol::{
    ResponseError::{
        self, InvalidPartitions, InvalidReplicaAssignment, InvalidRequest, InvalidTopicException,
        TopicAlreadyExists, TopicAuthorizationFailed, UnknownTopicId, UnknownTopicOrPartition,
    },
    messages::{
        CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
        create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic},
        create_topics_request::CreatableReplicaAssignment,
        delete_topics_request::DeleteTopicState,
    },
};
use narad_broker::Action;
use serde_json::json;

use super::requests::{create, error, new_topic};
use crate::rig::{Batch, Bed, Client, name};

fn growth(topic: &str, count: i32) -> CreatePartitionsRequest {
    let topic =
        CreatePartitionsTopic::default().with_name(name(topic)).with_count(count).with_assignments(None);
    CreatePartitionsRequest::default().with_topics(vec![topic])
}

async fn grow(client: &mut Client, request: CreatePartitionsRequest) -> Option<ResponseError> {
    error(client.call(3, request).await.results[0].error_code)
}

async fn delete(client: &mut Client, topic: &str) -> Option<ResponseError> {
    let request = DeleteTopicsRequest::default().with_topic_names(vec![name(topic)]);
    error(client.call(5, request).await.responses[0].error_code)
}

#[tokio::test]
async fn ka_41_each_version_creates_a_topic_that_works_at_once() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;

    for version in 2..=7 {
        let topic = format!("v.{version}");
        let request =
            CreateTopicsRequest::default().with_topics(vec![new_topic(&topic, -1, &[("segment.ms", "5")])]);
        let created = client.call(version, request).await.topics.remove(0);

        assert_eq!((created.error_code, created.error_message), (0, None));
        assert_eq!(client.put(&topic, Batch::of_values(&["a"])).await, Ok(0));
        if version >= 5 {
            assert_eq!((created.num_partitions, created.replication_factor), (1, 1));
            let configs = created.configs.unwrap();
            let source_of =
                |key| configs.iter().find(|config| config.name.as_str() == key).unwrap().config_source;
            assert_eq!(["segment.ms", "retention.ms"].map(source_of), [1, 5]);
        }
    }
}

#[tokio::test]
async fn ka_40_ka_41_a_check_refuses_what_a_create_refuses_and_changes_nothing() {
    let bed = Bed::start().await;
    bed.create_topic("taken", 1).await;
    let mut client = bed.client().await;
    let placed = new_topic("placed", -1, &[]).with_assignments(vec![CreatableReplicaAssignment::default()]);
    let cases = [
        (new_topic(&"x".repeat(200), 1, &[]), None),
        (new_topic("most", 1000, &[]), None),
        (new_topic(&"x".repeat(201), 1, &[]), Some(InvalidTopicException)),
        (new_topic("a/b", 1, &[]), Some(InvalidTopicException)),
        (new_topic("Taken", 1, &[]), Some(InvalidTopicException)),
        (new_topic("taken", 1, &[]), Some(TopicAlreadyExists)),
        (new_topic("none", 0, &[]), Some(InvalidPartitions)),
        (new_topic("many", 1001, &[]), Some(InvalidPartitions)),
        (placed, Some(InvalidReplicaAssignment)),
        (new_topic("twice", 1, &[]), Some(InvalidRequest)),
    ];
    let (mut topics, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    topics.push(new_topic("twice", 2, &[]));

    for (validate_only, existing) in [(true, 1), (false, 3)] {
        let request =
            CreateTopicsRequest::default().with_topics(topics.clone()).with_validate_only(validate_only);
        let answer = client.call(7, request).await;

        assert_eq!(Vec::from_iter(answer.topics.iter().map(|topic| error(topic.error_code))), expected);
        assert_eq!(bed.session.topics(None, 10).await.unwrap().topics.len(), existing);
    }
}

#[tokio::test]
async fn ka_41_a_topic_that_exists_is_reported_before_a_refused_setting_and_a_quota() {
    let bed = Bed::start_secure().await;
    let mut ann = bed.user("ann", &[(Action::Create, "*")]).await;
    bed.session.set_limits("ann", serde_json::from_value(json!({ "max_topics": 1 })).unwrap()).await.unwrap();
    assert_eq!(create(&mut ann, new_topic("t", 1, &[])).await.error_code, 0);

    for configs in [&[][..], &[("flush.ms", "1")]] {
        assert_eq!(
            error(create(&mut ann, new_topic("t", 1, configs)).await.error_code),
            Some(TopicAlreadyExists)
        );
    }
    assert_eq!(
        error(create(&mut ann, new_topic("u", 1, &[])).await.error_code),
        Some(ResponseError::PolicyViolation)
    );
}

#[tokio::test]
async fn ka_41_partitions_only_grow_and_not_in_an_ordered_or_compacted_topic() {
    let bed = Bed::start().await;
    bed.create_topic("t", 2).await;
    bed.create_topic_with("ordered", json!({ "partitions": 1, "ordered": true })).await;
    let mut client = bed.client().await;
    create(&mut client, new_topic("compacted", 1, &[("cleanup.policy", "compact")])).await;
    let mut placed = growth("t", 3);
    placed.topics[0].assignments = Some(vec![CreatePartitionsAssignment::default()]);

    assert_eq!(grow(&mut client, growth("t", 9).with_validate_only(true)).await, None);
    assert_eq!(grow(&mut client, placed).await, Some(InvalidReplicaAssignment));
    assert_eq!(grow(&mut client, growth("t", 4)).await, None);

    assert_eq!(bed.session.topic("t").await.unwrap().settings.partitions, 4);
    for (topic, count) in [("t", 4), ("t", -1), ("t", 1001), ("ordered", 2), ("compacted", 2)] {
        assert_eq!(grow(&mut client, growth(topic, count)).await, Some(InvalidPartitions), "{topic} {count}");
    }
    assert_eq!(grow(&mut client, growth("missing", 2)).await, Some(UnknownTopicOrPartition));
}

#[tokio::test]
async fn ka_41_a_topic_is_deleted_by_its_name_or_its_id() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;
    bed.create_topic("named", 1).await;
    let id = create(&mut client, new_topic("numbered", 1, &[])).await.topic_id;
    let by_id =
        DeleteTopicsRequest::default().with_topics(vec![DeleteTopicState::default().with_topic_id(id)]);

    assert_eq!(delete(&mut client, "named").await, None);
    assert_eq!(client.call(6, by_id.clone()).await.responses[0].name, Some(name("numbered")));

    assert!(bed.session.topics(None, 10).await.unwrap().topics.is_empty());
    assert_eq!(delete(&mut client, "named").await, Some(UnknownTopicOrPartition));
    assert_eq!(error(client.call(6, by_id).await.responses[0].error_code), Some(UnknownTopicId));
}

#[tokio::test]
async fn ka_71_a_create_needs_its_grant_and_a_change_needs_the_owner() {
    let bed = Bed::start_secure().await;
    bed.create_topic("shared", 1).await;
    let mut ann = bed.user("ann", &[(Action::Create, "own"), (Action::Produce, "*")]).await;

    assert_eq!(
        error(create(&mut ann, new_topic("other", 1, &[])).await.error_code),
        Some(TopicAuthorizationFailed)
    );
    assert_eq!(grow(&mut ann, growth("shared", 2)).await, Some(TopicAuthorizationFailed));
    assert_eq!(delete(&mut ann, "shared").await, Some(TopicAuthorizationFailed));
    let configs = [("cleanup.policy", "compact,delete"), ("retention.bytes", "1000000")];
    assert_eq!(create(&mut ann, new_topic("own", 1, &configs)).await.error_code, 0);
    assert_eq!(delete(&mut ann, "own").await, None);
}
