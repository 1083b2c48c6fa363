//! FindCoordinator, and the members of classic groups.

use kafka_protocol::{
    ResponseError::*,
    messages::{
        DescribeGroupsRequest, FindCoordinatorRequest, HeartbeatRequest, LeaveGroupRequest,
        ListGroupsRequest, SyncGroupRequest, leave_group_request::MemberIdentity,
        sync_group_request::SyncGroupRequestAssignment,
    },
};

use super::requests::{commit, embedded, error, id, join};
use crate::rig::{Bed, text, until};

#[tokio::test]
async fn each_version_finds_the_coordinator_of_a_group_and_of_a_transaction() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;
    let port = i32::from(bed.kafka.addr.port());

    for version in 0..4 {
        let found = client.call(version, FindCoordinatorRequest::default().with_key(text("g"))).await;
        assert_eq!((found.error_code, &*found.host, found.port), (0, "127.0.0.1", port));
    }
    for version in 4..=6 {
        let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![text("g"), text("")]);
        let found = client.call(version, request).await.coordinators;
        assert_eq!(
            found.iter().map(|one| (&*one.key, one.port)).collect::<Vec<_>>(),
            [("g", port), ("", port)]
        );
    }
    let found = client.call(3, FindCoordinatorRequest::default().with_key(text("t")).with_key_type(1)).await;

    assert_eq!((found.error_code, found.port), (0, port));
}

#[tokio::test]
async fn ka_51_a_member_of_each_version_joins_syncs_shows_and_leaves() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;

    for version in 0..=9 {
        let mut joined = client.call(version, join("g", "t")).await;
        assert_eq!(error(joined.error_code), (version >= 4).then_some(MemberIdRequired));
        if version >= 4 {
            joined = client.call(version, join("g", "t").with_member_id(joined.member_id)).await;
        }
        let member = joined.member_id;
        let own =
            SyncGroupRequestAssignment::default().with_member_id(member.clone()).with_assignment("x".into());
        let sync = SyncGroupRequest::default().with_group_id(id("g")).with_member_id(member.clone());
        let synced =
            client.call(version.min(5), sync.with_generation_id(1).with_assignments(vec![own])).await;
        let beat = HeartbeatRequest::default().with_group_id(id("g")).with_member_id(member.clone());
        let beat = client.call(version.min(4), beat.with_generation_id(1)).await;
        let listed = client.call(version.min(5), ListGroupsRequest::default()).await.groups;
        let shown = client
            .call(version.min(5), DescribeGroupsRequest::default().with_groups(vec![id("g")]))
            .await
            .groups;
        let leave = LeaveGroupRequest::default().with_group_id(id("g"));
        let leave = match version {
            ..3 => leave.with_member_id(member.clone()),
            3.. => leave.with_members(vec![MemberIdentity::default().with_member_id(member.clone())]),
        };
        let left = client.call(version.min(5), leave).await;

        assert_eq!((&joined.leader, &joined.members[0].metadata), (&member, &embedded("t", None)));
        assert_eq!((&*synced.assignment, beat.error_code, left.error_code), (&b"x"[..], 0, 0));
        assert_eq!((&*listed[0].protocol_type, &*shown[0].group_state), ("consumer", "Stable"));
        assert_eq!((&*shown[0].members[0].client_host, &*shown[0].protocol_data), ("/127.0.0.1", "range"));
        assert!(client.listed_groups().await.is_empty());
    }
}

#[tokio::test]
async fn ka_50_the_timer_removes_a_dead_member_and_answers_the_one_that_waits() {
    let bed = Bed::start().await;
    let mut dead = bed.client().await;
    let mut other = bed.client().await;
    let first = dead.call(3, join("g", "t")).await.member_id;
    // A shorter session must wake the timer, which sleeps until the end of the first one.
    dead.call(3, join("g", "t").with_member_id(first.clone()).with_session_timeout_ms(1000)).await;

    let joined = other.call(3, join("g", "t")).await;

    assert_eq!((&joined.leader, joined.members.len()), (&joined.member_id, 1));
    assert_eq!(dead.heartbeat("g", &first, 1).await, Some(UnknownMemberId));
}

#[tokio::test]
async fn ka_51_only_the_members_of_this_generation_commit_to_a_group_with_members() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;
    let member = client.lead(join("g", "t"), "t").await;
    let of = |member: &str, generation| {
        commit("g", &[("t", 0, 1)])
            .with_member_id(text(member))
            .with_generation_id_or_member_epoch(generation)
    };

    assert_eq!(client.commit(of("", -1)).await, [Some(UnknownMemberId)]);
    assert_eq!(client.commit(of("stranger", 1)).await, [Some(UnknownMemberId)]);
    assert_eq!(client.commit(of(&member, 0)).await, [Some(IllegalGeneration)]);
    assert_eq!(client.committed("g", "t").await, Ok(-1));
    assert_eq!(client.commit(of(&member, 1)).await, [None]);
    assert_eq!(client.leave("g", &member).await, None);
    assert_eq!(client.commit(of(&member, 1)).await, [Some(UnknownMemberId)]);
    assert_eq!(client.commit(of("", -1)).await, [None]);
}

#[tokio::test]
async fn ka_50_a_client_that_leaves_behind_its_waiting_join_and_closes_is_removed_at_once() {
    let bed = Bed::start().await;
    let mut leader = bed.client().await;
    let mut closing = bed.client().await;
    let first = leader.lead(join("g", "t"), "t").await;
    let second = closing.call(4, join("g", "t")).await.member_id;
    closing.send(4, join("g", "t").with_member_id(second.clone())).await;
    until(async || leader.heartbeat("g", &first, 1).await == Some(RebalanceInProgress)).await;

    closing.send(2, LeaveGroupRequest::default().with_group_id(id("g")).with_member_id(second)).await;
    drop(closing);

    until(async || leader.describe_group("g").await.members.len() == 1).await;
}

#[tokio::test]
async fn ka_52_each_request_of_a_replaced_static_member_is_fenced() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;
    let instance = || Some(text("one"));
    let join = || join("g", "t").with_group_instance_id(instance());
    let old = client.call(5, join()).await.member_id;
    let sync = SyncGroupRequest::default().with_group_id(id("g")).with_group_instance_id(instance());
    let sync = sync.with_member_id(old.clone()).with_generation_id(1);
    client.call(3, sync.clone()).await;
    let beat = HeartbeatRequest::default().with_group_id(id("g")).with_group_instance_id(instance());
    let commit = commit("g", &[("t", 0, 1)]).with_group_instance_id(instance());

    let new = client.call(5, join()).await;

    assert_eq!((error(new.error_code), new.generation_id), (None, 1));
    let refusals = [
        error(client.call(5, join().with_member_id(old.clone())).await.error_code),
        error(client.call(3, sync).await.error_code),
        error(client.call(3, beat.with_member_id(old.clone()).with_generation_id(1)).await.error_code),
        client.commit(commit.with_member_id(old).with_generation_id_or_member_epoch(1)).await[0],
    ];
    assert_eq!(refusals, [Some(FencedInstanceId); 4]);
}

#[tokio::test]
async fn ka_56_a_join_outside_the_limits_leaves_nothing() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;
    let mut large = join("g", "t");
    large.protocols[0].metadata = vec![0; (1 << 20) + 1].into();

    for (request, refusal) in [
        (join("", "t"), InvalidGroupId),
        (join(&"g".repeat(256), "t"), InvalidGroupId),
        (join("g", "t").with_session_timeout_ms(999), InvalidSessionTimeout),
        (join("g", "t").with_session_timeout_ms(1_800_001), InvalidSessionTimeout),
        (join("g", "t").with_protocols(Vec::new()), InconsistentGroupProtocol),
        (join("g", "t").with_member_id(text("stranger")), UnknownMemberId),
        (large, InvalidRequest),
    ] {
        assert_eq!(error(client.call(3, request).await.error_code), Some(refusal));
    }

    assert!(client.listed_groups().await.is_empty());
    client.lead(join(&"g".repeat(255), "t").with_session_timeout_ms(1_800_000), "t").await;
}

#[tokio::test]
async fn ka_55_a_group_without_members_keeps_no_task() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    client.listed_groups().await;
    let before = tasks();

    for number in 0..50 {
        let group = format!("g{number}");
        let member = client.lead(join(&group, "t"), "t").await;
        assert_eq!(client.leave(&group, &member).await, None);
    }

    until(async || tasks() <= before).await;
    assert!(client.listed_groups().await.is_empty());
}
