//! The contract of all front ends, with Produce and a share consumer of the default group.

use std::net::SocketAddr;

use kafka_protocol::{
    ResponseError,
    messages::{
        GroupId, MetadataRequest, ShareAcknowledgeRequest, ShareFetchRequest,
        metadata_request::MetadataRequestTopic,
        share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch},
        share_fetch_request::{FetchPartition, FetchTopic},
    },
};
use narad_broker::front_end::{
    Address, Section,
    conformance::{self, Failure, Login},
};
use narad_kafka::Settings;

use crate::rig::{Batch, Bed, Client, fetched, name, produce_request, text};

const ACCEPT: i8 = 1;
const CLOSED: &str = "the broker has closed the connection";

struct KafkaClient;

fn check(code: i16) -> Result<(), Failure> {
    ResponseError::try_from_code(code).map_or(Ok(()), |error| Err(error.into()))
}

async fn connect(addr: SocketAddr, login: Option<&Login>) -> Result<Client, Failure> {
    let mut client = Client::connect(addr).await;
    if let Some(login) = login {
        check(client.log_in(&login.user, login.password.expose_text().unwrap()).await.error_code)?;
    }
    Ok(client)
}

impl conformance::Client for KafkaClient {
    async fn produce(
        &self,
        addr: SocketAddr,
        login: Option<&Login>,
        topic: &str,
        text: &str,
    ) -> Result<(), Failure> {
        let request = produce_request(topic, &[(0, Batch::of_values(&[text]))]);
        let answer = connect(addr, login).await?.try_call(9, request).await.ok_or(CLOSED)?;
        check(answer.responses[0].partition_responses[0].error_code)
    }

    async fn consume(&self, addr: SocketAddr, login: Option<&Login>, topic: &str) -> Result<String, Failure> {
        let mut client = connect(addr, login).await?;
        let asked = MetadataRequestTopic::default().with_name(Some(name(topic)));
        let metadata = client.try_call(12, MetadataRequest::default().with_topics(Some(vec![asked]))).await;
        let topic = metadata.ok_or(CLOSED)?.topics.remove(0);
        check(topic.error_code)?;

        let group = Some(GroupId(text("$default")));
        let partitions = topic
            .partitions
            .iter()
            .map(|one| FetchPartition::default().with_partition_index(one.partition_index));
        let fetch = ShareFetchRequest::default()
            .with_group_id(group.clone())
            .with_member_id(Some(text("m")))
            .with_max_wait_ms(60_000)
            .with_max_records(1)
            .with_topics(vec![
                FetchTopic::default().with_topic_id(topic.topic_id).with_partitions(partitions.collect()),
            ]);
        let answer = client.call(1, fetch).await;
        check(answer.error_code)?;
        let mut partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
        let partition =
            partitions.find(|partition| !partition.acquired_records.is_empty()).ok_or("no record")?;
        let found = fetched(&partition.records);

        let batch = AcknowledgementBatch::default()
            .with_first_offset(found.offsets[0])
            .with_last_offset(found.offsets[0])
            .with_acknowledge_types(vec![ACCEPT]);
        let partition = AcknowledgePartition::default()
            .with_partition_index(partition.partition_index)
            .with_acknowledgement_batches(vec![batch]);
        let ack = ShareAcknowledgeRequest::default()
            .with_group_id(group)
            .with_member_id(Some(text("m")))
            .with_share_session_epoch(1)
            .with_topics(vec![
                AcknowledgeTopic::default().with_topic_id(topic.topic_id).with_partitions(vec![partition]),
            ]);
        check(client.call(1, ack).await.responses[0].partitions[0].error_code)?;
        Ok(found.values()[0].to_owned())
    }
}

#[tokio::test]
async fn the_front_end_keeps_the_contract_of_all_front_ends() {
    let bed = Bed::start_secure().await;
    let mut settings = Settings::default();
    settings.addr = Some(Address::loopback(0));

    conformance::check(&bed.broker, settings.front_end().unwrap().unwrap(), KafkaClient).await.unwrap();
}
