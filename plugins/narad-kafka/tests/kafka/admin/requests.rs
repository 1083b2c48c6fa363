//! Builds admin requests for one topic.

use kafka_protocol::{
    ResponseError,
    messages::{
        CreateTopicsRequest, MetadataRequest,
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
        create_topics_response::CreatableTopicResult,
        metadata_request::MetadataRequestTopic,
    },
};

use crate::rig::{Client, name, text};

pub(super) fn error(code: i16) -> Option<ResponseError> {
    ResponseError::try_from_code(code)
}

pub(super) fn new_topic(topic: &str, partitions: i32, configs: &[(&str, &str)]) -> CreatableTopic {
    let config = |&(key, value): &(&str, &str)| {
        CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
    };
    CreatableTopic::default()
        .with_name(name(topic))
        .with_num_partitions(partitions)
        .with_replication_factor(3)
        .with_configs(configs.iter().map(config).collect())
}

pub(super) async fn create(client: &mut Client, topic: CreatableTopic) -> CreatableTopicResult {
    client.call(7, CreateTopicsRequest::default().with_topics(vec![topic])).await.topics.remove(0)
}

/// Returns a request that may create these topics.
pub(super) fn metadata_of(topics: &[&str]) -> MetadataRequest {
    let topics = topics.iter().map(|topic| MetadataRequestTopic::default().with_name(Some(name(topic))));
    MetadataRequest::default().with_topics(Some(topics.collect()))
}
