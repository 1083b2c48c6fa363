//! The members of share groups, and what the admin's requests show.

use std::time::Duration;

use kafka_protocol::{
    ResponseError,
    messages::{
        ConsumerGroupHeartbeatRequest, DescribeShareGroupOffsetsRequest, GroupId, ListGroupsRequest,
        ShareGroupDescribeRequest,
        describe_share_group_offsets_request::{
            DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
        },
        share_group_describe_response::DescribedGroup,
    },
};
use narad_broker::{Action, Offset, PartitionId};
use narad_core::internal::testkit::{CallKind, Failure, Fault};

use super::reader::{ACCEPT, Reader, append, consume_in_v1, heartbeat, join};
use crate::rig::{Bed, Client, name, text, until};

async fn describe(client: &mut Client, group: &str) -> DescribedGroup {
    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![GroupId(text(group))]);
    client.call(1, request).await.groups.remove(0)
}

#[tokio::test]
async fn ka_60_a_heartbeat_needs_a_name_of_v1_a_member_and_topics() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;

    for (request, error) in [
        (join("", "m", &["t"]), ResponseError::InvalidGroupId),
        (join("a b", "m", &["t"]), ResponseError::InvalidGroupId),
        (join("..", "m", &["t"]), ResponseError::InvalidGroupId),
        (join(&"g".repeat(65), "m", &["t"]), ResponseError::InvalidGroupId),
        (join("g", "", &["t"]), ResponseError::InvalidRequest),
        (join("g", "m", &[]), ResponseError::InvalidRequest),
        (join("g", "m", &["t"; 1001]), ResponseError::InvalidRequest),
        (heartbeat("g", "m", -2), ResponseError::InvalidRequest),
        (heartbeat("g", "m", 1), ResponseError::UnknownMemberId),
    ] {
        assert_eq!(client.call(1, request.clone()).await.error_code, error.code(), "{request:?}");
    }
}

#[tokio::test]
async fn ka_60_a_name_has_members_of_one_kind_at_a_time() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;
    let consumer = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_member_id(text("c"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![name("t")]))
        .with_topic_partitions(Some(Vec::new()));
    let refused = ResponseError::GroupIdNotFound.code();

    assert_eq!(client.call(1, consumer.clone()).await.error_code, 0);
    assert_eq!(client.call(1, join("g", "m", &["t"])).await.error_code, refused);
    assert!(bed.session.consumer("t").unwrap().groups().await.unwrap().is_empty());

    assert_eq!(client.call(1, consumer.clone().with_member_epoch(-1)).await.error_code, 0);
    until(async || client.call(1, join("g", "m", &["t"])).await.error_code == 0).await;
    assert_eq!(client.call(1, consumer.clone()).await.error_code, refused);
    assert_eq!(client.call(5, ListGroupsRequest::default()).await.groups[0].group_type.as_str(), "share");

    assert_eq!(client.call(1, heartbeat("g", "m", -1)).await.error_code, 0);
    assert_eq!(client.call(1, consumer).await.error_code, 0);
}

#[tokio::test]
async fn ka_61_each_member_is_assigned_every_partition_also_of_a_later_topic() {
    let bed = Bed::start().await;
    bed.create_topic("a", 3).await;
    let mut client = bed.client().await;
    let other = client.call(1, join("g", "other", &["a"])).await;
    let joined = client.call(1, join("g", "m", &["a", "later"])).await;

    let unchanged = client.call(1, heartbeat("g", "m", joined.member_epoch)).await;
    bed.create_topic("later", 2).await;
    let grown = client.call(1, heartbeat("g", "m", joined.member_epoch)).await;

    assert_eq!(joined.assignment, other.assignment);
    assert_eq!((unchanged.member_epoch, unchanged.assignment), (joined.member_epoch, None));
    let assigned = grown.assignment.unwrap().topic_partitions;
    assert_eq!(
        Vec::from_iter(assigned.into_iter().map(|topic| topic.partitions)),
        [vec![0, 1, 2], vec![0, 1]]
    );
    let group = describe(&mut client, "g").await;
    assert_eq!((group.group_state.as_str(), group.members.len()), ("Stable", 2));
    assert_eq!(group.members[0].member_epoch, grown.member_epoch);
    assert_eq!(group.members[0].assignment.topic_partitions[1].topic_name, name("later"));
}

#[tokio::test]
async fn ka_61_a_group_without_members_exists_while_a_topic_has_it() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;
    client.call(1, join("g", "m", &["t"])).await;

    client.call(1, heartbeat("g", "m", -1)).await;
    assert_eq!(describe(&mut client, "g").await.group_state.as_str(), "Empty");

    bed.session.consumer("t").unwrap().delete_group("g").await.unwrap();
    assert_eq!(describe(&mut client, "g").await.error_code, ResponseError::GroupIdNotFound.code());
}

#[tokio::test]
async fn ka_66_the_offsets_show_the_first_unsettled_record_and_the_lag() {
    let bed = Bed::start().await;
    bed.create_topic("t", 2).await;
    bed.create_topic("unread", 1).await;
    let mut reader = Reader::join(&bed, "g", &["t"]).await;
    append(&bed, "t", 0, &["v"; 5]).await;
    reader.wait().await;
    assert_eq!(reader.ack(&[(0, 1, &[ACCEPT])]).await, 0);
    let mut offsets = async |version, topics: Option<&[&str]>| {
        let topic = |topic: &&str| {
            DescribeShareGroupOffsetsRequestTopic::default()
                .with_topic_name(name(topic))
                .with_partitions(vec![0])
        };
        let group = DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(GroupId(text("g")))
            .with_topics(topics.map(|topics| topics.iter().map(topic).collect()));
        let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![group]);
        let topics = reader.client.call(version, request).await.groups.remove(0).topics;
        let partitions = topics.into_iter().flat_map(|topic| topic.partitions);
        Vec::from_iter(partitions.map(|one| (one.error_code, one.start_offset, one.lag)))
    };

    assert_eq!(offsets(1, None).await, [(0, 2, 3), (0, 0, 0)]);
    assert_eq!(offsets(0, Some(&["t", "unread", "missing"])).await, [(0, 2, -1), (0, -1, -1), (0, -1, -1)]);
}

#[tokio::test]
async fn ka_66_offsets_that_cannot_be_read_are_an_error_also_if_no_topic_is_named() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut reader = Reader::join(&bed, "g", &["t"]).await;
    append(&bed, "t", 0, &["v"]).await;
    reader.wait().await;
    let disk = bed.disk.clone();
    let unreadable = Fault::fail(CallKind::Read, Failure::Io).named("consumer.details*").onwards();
    let bed = bed.restart_after(|| _ = disk.inject(unreadable)).await;
    let group =
        DescribeShareGroupOffsetsRequestGroup::default().with_group_id(GroupId(text("g"))).with_topics(None);
    let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![group]);

    let answer = bed.client().await.call(1, request).await;

    assert_ne!(answer.groups[0].error_code, 0, "{answer:?}");
}

#[tokio::test]
async fn ka_71_a_share_group_needs_the_grant_for_all_its_topics() {
    let bed = Bed::start_secure().await;
    bed.create_topic("secret", 1).await;
    bed.create_topic("t", 1).await;
    let insider =
        Reader::join_as(bed.user("insider", &[(Action::Consume, "*")]).await, "g", &["secret"]).await;
    let ann = bed.user("ann", &[(Action::Consume, "t"), (Action::Produce, "secret")]).await;
    let mut ann = Reader::join_as(ann, "own", &["t"]).await;
    append(&bed, "secret", 0, &["v"]).await;
    let refused = ResponseError::GroupAuthorizationFailed.code();

    for request in [
        join("g", "a", &["t"]),
        join("own", "a", &["secret"]),
        heartbeat("g", "m", 1),
        heartbeat("g", "m", -1),
    ] {
        assert_eq!(ann.client.call(1, request.clone()).await.error_code, refused, "{request:?}");
    }
    assert_eq!(describe(&mut ann.client, "g").await.error_code, refused);
    ann.assigned = insider.assigned;
    let fetched = ann.fetch_with(|request| request).await;
    assert_eq!(fetched.responses[0].partitions[0].error_code, ResponseError::TopicAuthorizationFailed.code());
}

#[tokio::test]
async fn ms_22_an_expired_share_group_hears_once_what_it_has_lost_and_goes_on() {
    let bed = Bed::start_with(|broker, _| broker.topic.group_expiry_ms = 1000).await;
    bed.create_topic("t", 1).await;
    assert!(consume_in_v1(&bed, "t", "g").await.is_empty());
    append(&bed, "t", 0, &["lost", "kept"]).await;
    until(async || {
        bed.clock.advance(Duration::from_millis(10));
        bed.session.consumer("t").unwrap().groups().await.unwrap().is_empty()
    })
    .await;
    let topic = bed.session.topic("t").await.unwrap();
    bed.session.trim(&topic, PartitionId(0), Offset::new(1).unwrap()).await.unwrap();

    let told = bed.client().await.call(1, join("g", "m", &["t"])).await;

    assert_eq!(told.error_code, ResponseError::InvalidRequest.code());
    assert!(told.error_message.unwrap().contains("offsets 0 to 0 of partition 0"));
    assert_eq!(Reader::join(&bed, "g", &["t"]).await.wait().await, ["kept#1"]);
}
