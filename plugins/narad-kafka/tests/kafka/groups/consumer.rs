//! The groups of KIP-848.

use kafka_protocol::{
    ResponseError::*,
    messages::{
        ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatResponse, LeaveGroupRequest, OffsetFetchRequest,
        leave_group_request::MemberIdentity, offset_fetch_request::OffsetFetchRequestGroup,
    },
};
use narad_broker::Action::Consume;

use super::requests::{beat, commit, enter, error, id, join};
use crate::rig::{Bed, text};

/// Returns how many partitions of each topic an answer assigns, sorted.
fn counts(answer: &ConsumerGroupHeartbeatResponse) -> Vec<usize> {
    let topics = answer.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
    let mut counts: Vec<_> = topics.map(|topic| topic.partitions.len()).collect();
    counts.sort_unstable();
    counts
}

#[tokio::test]
async fn ka_90_a_regular_expression_matches_what_the_member_may_consume_also_later() {
    let bed = Bed::start_secure().await;
    bed.create_topic("log-a1", 1).await;
    bed.create_topic("log-b1", 5).await;
    bed.create_topic("log-a1-old", 6).await;
    let mut client = bed.user("user", &[(Consume, "log-a*")]).await;
    let by_regex = enter("g", "m", "")
        .with_subscribed_topic_names(None)
        .with_subscribed_topic_regex(Some(text(r"log-.\d")));

    let first = client.call(1, by_regex).await;
    bed.create_topic("log-a2", 2).await;
    let later = client.call(1, beat("g", "m", first.member_epoch)).await;
    bed.session.delete_topic(&bed.session.topic("log-a1").await.unwrap()).await.unwrap();
    let last = client.call(1, beat("g", "m", later.member_epoch)).await;

    assert_eq!([counts(&first), counts(&later), counts(&last)], [vec![1], vec![1, 2], vec![2]]);
}

#[tokio::test]
async fn ka_90_a_wrong_heartbeat_names_its_mistake_and_leaves_nothing() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;
    let good = || enter("g", "m", "t");

    for (request, refusal) in [
        (good().with_server_assignor(Some(text("sticky"))), UnsupportedAssignor),
        (good().with_subscribed_topic_regex(Some(text("a)(b"))), InvalidRegularExpression),
        (good().with_subscribed_topic_regex(Some(text("(a{999}){999}"))), InvalidRegularExpression),
        (good().with_subscribed_topic_regex(Some(text(&r"(?i)\pL".repeat(2000)))), InvalidRegularExpression),
        (good().with_subscribed_topic_names(None), InvalidRequest),
        (good().with_rebalance_timeout_ms(-1), InvalidRequest),
        (good().with_member_id(text("")), InvalidRequest),
        (good().with_group_id(id("")), InvalidGroupId),
        (beat("g", "m", -2), InvalidRequest),
        (beat("g", "m", 7), UnknownMemberId),
    ] {
        let answer = client.call(1, request).await;
        assert_eq!((error(answer.error_code), answer.error_message.is_some()), (Some(refusal), true));
    }

    assert!(client.listed_groups().await.is_empty());
}

#[tokio::test]
async fn ka_92_an_old_epoch_fetches_nothing_and_commits_only_what_its_member_has_held_since() {
    let bed = Bed::start().await;
    bed.create_topic("t", 2).await;
    let mut client = bed.client().await;
    let member = client.call(0, enter("g", "", "t")).await.member_id.unwrap();
    let of = |epoch, partition| {
        commit("g", &[("t", partition, 1)])
            .with_member_id(member.clone())
            .with_generation_id_or_member_epoch(epoch)
    };
    let fetch =
        OffsetFetchRequestGroup::default().with_group_id(id("g")).with_member_id(Some(member.clone()));
    // The member gives partition 1 up in epoch 2, and gets it back in epoch 3.
    client.call(1, enter("g", "other", "t")).await;
    let given_up = beat("g", &member, 1).with_topic_partitions(Some(Vec::new()));
    assert_eq!(client.call(0, given_up).await.member_epoch, 2);
    assert_eq!(client.commit(of(1, 1)).await, [Some(StaleMemberEpoch)]);
    client.call(1, beat("g", "other", -1)).await;
    assert_eq!(client.call(0, beat("g", &member, 2)).await.member_epoch, 3);

    let stale =
        client.call(9, OffsetFetchRequest::default().with_groups(vec![fetch.with_member_epoch(2)])).await;

    assert_eq!(error(stale.groups[0].error_code), Some(StaleMemberEpoch));
    for (epoch, partition, refusal) in [
        (1, 0, None),
        (2, 0, None),
        (3, 1, None),
        (2, 1, Some(StaleMemberEpoch)),
        (4, 0, Some(StaleMemberEpoch)),
        (-1, 0, Some(StaleMemberEpoch)),
    ] {
        assert_eq!(
            client.commit(of(epoch, partition)).await,
            [refusal],
            "epoch {epoch}, partition {partition}"
        );
    }
    assert_eq!(client.commit(commit("g", &[("t", 0, 9)])).await, [Some(UnknownMemberId)]);
    assert_eq!(client.committed("g", "t").await, Ok(1));
}

#[tokio::test]
async fn ka_92_a_static_member_leaves_its_partitions_to_its_successor() {
    let bed = Bed::start().await;
    bed.create_topic("t", 2).await;
    let mut client = bed.client().await;
    let instance = || Some(text("one"));
    let successor = || enter("g", "new", "t").with_instance_id(instance());
    let first = client.call(1, enter("g", "old", "t").with_instance_id(instance())).await;

    let early = client.call(1, successor()).await;
    client.call(1, beat("g", "old", -2).with_instance_id(instance())).await;
    let later = client.call(1, successor()).await;

    assert_eq!(error(early.error_code), Some(UnreleasedInstanceId));
    assert_eq!((later.member_epoch, later.assignment), (first.member_epoch, first.assignment));
}

#[tokio::test]
async fn ka_92_an_admin_removes_a_static_member_that_is_away_and_can_then_move_the_group() {
    let bed = Bed::start().await;
    bed.create_topic("t", 2).await;
    let mut client = bed.client().await;
    let instance = || Some(text("one"));
    client.call(1, enter("g", "m", "t").with_instance_id(instance())).await;
    client.call(1, beat("g", "m", -2).with_instance_id(instance())).await;
    let member = MemberIdentity::default().with_group_instance_id(instance());

    let left =
        client.call(5, LeaveGroupRequest::default().with_group_id(id("g")).with_members(vec![member])).await;

    assert_eq!((left.error_code, left.members[0].error_code), (0, 0));
    assert_eq!(client.commit(commit("g", &[("t", 0, 0)])).await, [None]);
}

#[tokio::test]
async fn ka_93_a_group_has_the_same_offsets_in_both_protocols() {
    let bed = Bed::start().await;
    bed.create_topic("t", 2).await;
    let mut client = bed.client().await;
    client.commit(commit("g", &[("t", 0, 5)])).await;
    let describe = || ConsumerGroupDescribeRequest::default().with_group_ids(vec![id("g")]);
    let classic = client.lead(join("g", "t"), "t").await;

    assert_eq!(error(client.call(1, describe()).await.groups[0].error_code), Some(GroupIdNotFound));
    client.leave("g", &classic).await;
    assert_eq!(
        counts(&client.call(1, enter("g", "m", "t").with_server_assignor(Some(text("range")))).await),
        [2]
    );

    assert_eq!(client.listed_groups().await, ["g consumer Stable"]);
    assert_eq!(client.delete_group("g").await, Some(NonEmptyGroup));
    assert_eq!(client.committed("g", "t").await, Ok(5));
    for version in 0..=1 {
        let group = client.call(version, describe()).await.groups.remove(0);
        let assigned = &group.members[0].assignment.topic_partitions[0];
        assert_eq!(
            (&*group.assignor_name, assigned.topic_name.as_str(), &*assigned.partitions),
            ("range", "t", &[0, 1][..])
        );
    }
    assert_eq!(client.call(1, beat("g", "m", -1)).await.member_epoch, -1);
    client.lead(join("g", "t"), "t").await;
}
