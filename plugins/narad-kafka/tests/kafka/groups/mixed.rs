//! A group changes its protocol while it runs (KA-93).

use bytes::{BufMut, Bytes};
use kafka_protocol::{
    ResponseError::*,
    messages::{ConsumerGroupDescribeRequest, JoinGroupRequest},
};

use super::requests::{assigned, assigning, beat, commit_of, embedded, enter, error, id, join, sync};
use crate::rig::{Bed, Client, text};

/// An assignment without partitions.
const WITH_USER_DATA: &[u8] = b"\0\0\0\0\0\0\0\0\0\x01x";

/// A JoinGroup of a member that goes on reading `owned` of the topic `t`.
fn rejoin(member: &str, owned: &[i32]) -> JoinGroupRequest {
    let mut metadata = embedded("t", None).to_vec();
    metadata[1] = 1;
    metadata.put_slice(&assignment(owned)[2..]);
    let mut request = join("g", "t").with_member_id(text(member));
    request.protocols[0].metadata = metadata.into();
    request
}

/// The assignment that the coordinator writes.
fn assignment(partitions: &[i32]) -> Bytes {
    let with_null_data = embedded("t", Some(partitions));
    [&with_null_data[..with_null_data.len() - 4], &[0; 4]].concat().into()
}

/// Joins and syncs. Returns the generation and the assignment.
async fn round(client: &mut Client, member: &str, owned: &[i32]) -> (i32, Bytes) {
    let joined = client.call(5, rejoin(member, owned)).await;
    assert_eq!((error(joined.error_code), &*joined.leader), (None, ""));
    (joined.generation_id, client.call(3, sync("g", member, joined.generation_id)).await.assignment)
}

#[tokio::test]
async fn ka_93_a_running_group_changes_to_kip_848_and_back_and_no_partition_has_two_owners() {
    let bed = Bed::start().await;
    bed.create_topic("t", 2).await;
    let mut client = bed.client().await;
    let old = client.lead(join("g", "t"), "t").await;

    let new = client.call(1, enter("g", "new", "t")).await;

    assert_eq!((error(new.error_code), assigned(&new)), (None, vec![]));
    assert_eq!(client.heartbeat("g", &old, 1).await, Some(RebalanceInProgress));
    assert_eq!(client.commit(commit_of("g", &old, 1)).await, [None]);
    assert_eq!(round(&mut client, &old, &[0, 1]).await, (1, assignment(&[0])));

    let bed = bed.crash().await;
    let mut client = bed.client().await;
    let waiting = client.call(1, beat("g", "new", new.member_epoch)).await;
    assert_eq!((error(waiting.error_code), assigned(&waiting)), (None, vec![]));
    let (generation, kept) = round(&mut client, &old, &[0]).await;
    assert_eq!((kept, client.heartbeat("g", &old, generation).await), (assignment(&[0]), None));
    assert_eq!(assigned(&client.call(1, beat("g", "new", waiting.member_epoch)).await), [1]);
    assert_eq!(client.commit(commit_of("g", &old, 1)).await, [Some(IllegalGeneration)]);
    assert_eq!(client.listed_groups().await, ["g consumer Stable"]);
    let shown = client.call(1, ConsumerGroupDescribeRequest::default().with_group_ids(vec![id("g")])).await;
    assert_eq!(Vec::from_iter(shown.groups[0].members.iter().map(|one| one.member_type)), [1, 0]);

    client.call(1, beat("g", "new", -1)).await;

    assert_eq!(client.listed_groups().await, ["g classic PreparingRebalance"]);
    assert_eq!(client.commit(commit_of("g", &old, generation)).await, [None]);
    let again = client.call(5, rejoin(&old, &[0])).await;
    assert_eq!((again.generation_id, &*again.leader), (generation + 1, &*old));
}

#[tokio::test]
async fn ka_93_a_classic_member_joins_a_group_of_kip_848_and_a_removed_one_does_not_read_on() {
    let bed = Bed::start().await;
    bed.create_topic("t", 2).await;
    let mut client = bed.client().await;
    client.call(1, enter("g", "new", "t")).await;
    let offered = client.call(5, join("g", "t")).await;
    let old = offered.member_id.to_string();
    assert_eq!(error(offered.error_code), Some(MemberIdRequired));

    let (generation, _) = round(&mut client, &old, &[]).await;

    assert_eq!(client.heartbeat("g", &old, generation).await, None);
    client.call(1, beat("g", "new", 1).with_topic_partitions(Some(Vec::new()))).await;
    assert_eq!(client.heartbeat("g", &old, generation).await, Some(RebalanceInProgress));
    assert_eq!(round(&mut client, &old, &[]).await.1, assignment(&[1]));
    assert_eq!(client.leave("g", &old).await, None);
    assert_eq!(error(client.call(5, rejoin(&old, &[1])).await.error_code), Some(UnknownMemberId));
    assert_eq!(assigned(&client.call(1, beat("g", "new", generation)).await), [0, 1]);
}

#[tokio::test]
async fn ka_93_a_static_member_returns_with_the_other_protocol() {
    let bed = Bed::start().await;
    bed.create_topic("t", 2).await;
    let mut client = bed.client().await;
    let instance = || Some(text("one"));
    let old = client.call(5, join("g", "t").with_group_instance_id(instance())).await.member_id;
    client.call(3, assigning("g", &old, "t")).await;

    let new = client.call(1, enter("g", "new", "t").with_instance_id(instance())).await;
    let fenced = client.commit(commit_of("g", &old, 1).with_group_instance_id(instance())).await;
    client.call(1, beat("g", "new", -2).with_instance_id(instance())).await;
    let back = client.call(5, join("g", "t").with_group_instance_id(instance())).await;

    assert_eq!((assigned(&new), fenced), (vec![0, 1], vec![Some(FencedInstanceId)]));
    assert_eq!(error(back.error_code), None);
    let members = client.describe_group("g").await.members;
    assert_eq!(Vec::from_iter(members.iter().map(|one| &one.member_id)), [&back.member_id]);
}

#[tokio::test]
async fn ka_93_a_group_that_the_coordinator_cannot_assign_for_keeps_its_protocol() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;
    let worker = client.lead(join("connect", "t").with_protocol_type(text("connect")), "t").await;
    let task = client.call(3, join("streams", "t")).await.member_id;
    let mut with_data = assigning("streams", &task, "t");
    with_data.assignments[0].assignment = Bytes::from_static(WITH_USER_DATA);
    client.call(3, with_data).await;
    client.call(1, enter("g", "m", "t")).await;

    for (group, member) in [("connect", &*worker), ("streams", &*task)] {
        assert_eq!(error(client.call(1, enter(group, "m", "t")).await.error_code), Some(GroupIdNotFound));
        assert_eq!(client.heartbeat(group, member, 1).await, None);
    }
    let of_connect = join("g", "t").with_protocol_type(text("connect"));
    assert_eq!(error(client.call(3, of_connect).await.error_code), Some(InconsistentGroupProtocol));
}

#[tokio::test]
async fn ka_93_the_user_data_of_a_sticky_assignor_do_not_keep_a_group_classic() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;
    let mut sticky = join("g", "t");
    sticky.protocols[0].name = text("cooperative-sticky");
    let old = client.call(3, sticky).await.member_id;
    let mut with_data = assigning("g", &old, "t");
    with_data.assignments[0].assignment = Bytes::from_static(WITH_USER_DATA);
    client.call(3, with_data).await;

    let new = client.call(1, enter("g", "new", "t")).await;

    assert_eq!(error(new.error_code), None);
}
