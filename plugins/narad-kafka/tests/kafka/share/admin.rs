//! Lists, moves and deletes share groups without members.

use kafka_protocol::{
    ResponseError::{
        GroupAuthorizationFailed, GroupIdNotFound, InvalidRequest, NonEmptyGroup, OffsetOutOfRange,
        TopicAuthorizationFailed, UnknownTopicOrPartition,
    },
    messages::{
        AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest,
        alter_share_group_offsets_request::{
            AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
        },
        delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic,
    },
};
use narad_broker::{Action, GroupStart, NewTopic, security::Caller};

use super::reader::{Reader, append, consume_in_v1, heartbeat, join};
use crate::{
    cluster::Surroundings,
    groups::requests::{Error, commit, error, id},
    rig::{Bed, Client, name, until},
};

/// Returns the error of the request, or else that of the partition.
async fn reset(client: &mut Client, group: &str, topic: &str, partition: i32, offset: i64) -> Error {
    let partition = AlterShareGroupOffsetsRequestPartition::default()
        .with_partition_index(partition)
        .with_start_offset(offset);
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(name(topic))
        .with_partitions(vec![partition]);
    let request = AlterShareGroupOffsetsRequest::default().with_group_id(id(group)).with_topics(vec![topic]);
    let answer = client.call(0, request).await;
    error(answer.error_code).or_else(|| error(answer.responses[0].partitions[0].error_code))
}

/// Returns the error of the request, or else that of the topic.
async fn remove(client: &mut Client, group: &str, topic: &str) -> Error {
    let topic = DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(name(topic));
    let request = DeleteShareGroupOffsetsRequest::default().with_group_id(id(group)).with_topics(vec![topic]);
    let answer = client.call(0, request).await;
    error(answer.error_code).or_else(|| error(answer.responses[0].error_code))
}

/// Creates the topics `a` and `b`, each with the group `g`.
async fn with_group(bed: Bed) -> Bed {
    for topic in ["a", "b"] {
        bed.create_topic(topic, 1).await;
        bed.session.consumer(topic).unwrap().create_group("g", GroupStart::Earliest).await.unwrap();
    }
    bed
}

async fn has_group(bed: &Bed, topic: &str) -> bool {
    bed.session.consumer(topic).unwrap().has_group("g").await.unwrap()
}

#[tokio::test]
async fn ka_66_a_group_without_members_is_listed_until_it_is_deleted() {
    let bed = with_group(Bed::start().await).await;
    let mut client = bed.client().await;
    client.call(1, join("g", "m", &["a"])).await;

    assert_eq!(client.delete_group("g").await, Some(NonEmptyGroup));
    assert_eq!(remove(&mut client, "g", "a").await, Some(NonEmptyGroup));
    assert_eq!(reset(&mut client, "g", "a", 0, 0).await, Some(NonEmptyGroup));
    client.call(1, heartbeat("g", "m", -1)).await;

    assert_eq!(client.listed_groups().await, ["g share Empty"]);
    assert_eq!(client.delete_group("g").await, None);
    assert_eq!(client.listed_groups().await, [""; 0]);
    assert_eq!(client.delete_group("g").await, Some(GroupIdNotFound));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ka_66_ka_82_one_node_of_a_cluster_lists_a_group_without_members_and_deletes_it() {
    let cluster = Surroundings::new();
    let nodes = [cluster.join("a").await, cluster.join("b").await];
    let mut clients =
        [Client::connect(nodes[0].kafka.addr).await, Client::connect(nodes[1].kafka.addr).await];
    let session = nodes[0].broker.session(Caller::anybody());
    until(async || {
        session.create_topic(NewTopic { name: "t".to_owned(), ..NewTopic::default() }).await.is_ok()
    })
    .await;
    until(async || session.consumer("t").unwrap().create_group("g", GroupStart::Earliest).await.is_ok())
        .await;
    let [a, b] = &mut clients;

    until(async || [a.listed_groups().await, b.listed_groups().await].concat() == ["g share Empty"]).await;
    until(async || a.delete_group("g").await.is_none() || b.delete_group("g").await.is_none()).await;

    until(async || !session.consumer("t").unwrap().has_group("g").await.unwrap()).await;
}

#[tokio::test]
async fn ka_66_a_reset_creates_or_moves_a_group_and_survives_a_power_loss() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    append(&bed, "t", 0, &["a", "b", "c"]).await;
    let mut client = bed.client().await;

    assert_eq!(reset(&mut client, "g", "t", 0, 1).await, None);
    assert_eq!(reset(&mut client, "g", "t", 0, 4).await, Some(OffsetOutOfRange));
    assert_eq!(reset(&mut client, "g", "t", 0, -1).await, Some(OffsetOutOfRange));
    assert_eq!(reset(&mut client, "g", "t", 1, 0).await, Some(UnknownTopicOrPartition));
    assert_eq!(reset(&mut client, "g", "missing", 0, 0).await, Some(UnknownTopicOrPartition));

    let bed = bed.crash().await;
    assert_eq!(Reader::join(&bed, "g", &["t"]).await.wait().await, ["b#1", "c#1"]);
}

#[tokio::test]
async fn ka_66_deleting_the_offsets_removes_the_group_from_one_topic() {
    let bed = with_group(Bed::start().await).await;
    let mut client = bed.client().await;

    assert_eq!(remove(&mut client, "g", "a").await, None);

    assert_eq!([has_group(&bed, "a").await, has_group(&bed, "b").await], [false, true]);
    assert_eq!(remove(&mut client, "g", "a").await, Some(UnknownTopicOrPartition));
    assert_eq!(remove(&mut client, "misspelt", "b").await, Some(GroupIdNotFound));
    assert_eq!(remove(&mut client, "$default", "a").await, Some(InvalidRequest));
}

#[tokio::test]
async fn ka_66_a_group_of_v1_outlives_its_namesake_and_stays_while_it_has_leases() {
    let bed = with_group(Bed::start().await).await;
    let mut client = bed.client().await;
    client.commit(commit("g", &[("a", 0, 0)])).await;

    assert_eq!(client.listed_groups().await, ["g classic Empty"]);
    assert_eq!(client.delete_group("g").await, None);
    append(&bed, "b", 0, &["x"]).await;
    assert_eq!(consume_in_v1(&bed, "b", "g").await.len(), 1);
    assert_eq!(client.delete_group("g").await, Some(NonEmptyGroup));
    assert_eq!(remove(&mut client, "g", "b").await, Some(NonEmptyGroup));

    assert!(has_group(&bed, "a").await && has_group(&bed, "b").await);
}

#[tokio::test]
async fn ka_66_ka_71_a_user_sees_and_deletes_a_group_only_with_grants_for_all_its_topics() {
    let bed = with_group(Bed::start_secure().await).await;
    let mut ann = bed.user("ann", &[(Action::Consume, "a"), (Action::Produce, "b")]).await;

    assert_eq!(ann.listed_groups().await, [""; 0]);
    assert_eq!(ann.delete_group("g").await, Some(GroupAuthorizationFailed));
    assert_eq!(remove(&mut ann, "g", "b").await, Some(TopicAuthorizationFailed));
    assert_eq!(reset(&mut ann, "g", "b", 0, 0).await, Some(TopicAuthorizationFailed));

    assert!(has_group(&bed, "a").await && has_group(&bed, "b").await);
}
