//! What groups cost: memory, and new assignments.

use kafka_protocol::{
    ResponseError::*,
    messages::{LeaveGroupRequest, ShareGroupHeartbeatRequest, leave_group_request::MemberIdentity},
};
use narad_broker::Action::Consume;

use super::requests::{assigning, beat, enter, error, id, join};
use crate::{
    memory::with_small_budgets,
    rig::{Bed, Client, name, text},
};

/// Gives a new group a member of one of the kinds. Returns false if it is refused.
async fn add_group(client: &mut Client, kind: &str, group: &str) -> bool {
    let code = match kind {
        "unused id" => match client.call(4, join(group, "t")).await.error_code {
            code if code == MemberIdRequired.code() => 0,
            code => code,
        },
        "classic" => match client.call(3, join(group, "t")).await {
            joined if joined.error_code != 0 => joined.error_code,
            joined => client.call(3, assigning(group, &joined.member_id, "t")).await.error_code,
        },
        "consumer" => client.call(1, enter(group, "m", "t")).await.error_code,
        _ => {
            let beat =
                ShareGroupHeartbeatRequest::default().with_group_id(id(group)).with_member_id(text("m"));
            client.call(1, beat.with_subscribed_topic_names(Some(vec![name("missing")]))).await.error_code
        }
    };
    assert!(matches!(error(code), None | Some(NotCoordinator | CoordinatorNotAvailable)), "{code}");
    code == 0
}

#[test]
fn ka_56_small_groups_allocate_no_more_than_their_budget() {
    for kind in ["unused id", "classic", "consumer", "share"] {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let bed = runtime.block_on(with_small_budgets());
        let mut client = runtime.block_on(async {
            bed.create_topic("t", 4).await;
            // The first name of each slot changes the metadata.
            for number in 0..300 {
                bed.session.coordinate(&format!("kafka.g{number}")).await.unwrap();
            }
            bed.client().await
        });
        let mut groups = 0;

        let allocated = allocation_counter::measure(|| {
            while runtime.block_on(add_group(&mut client, kind, &format!("g{groups}"))) {
                groups += 1;
            }
        });

        let bytes = allocated.bytes_current;
        assert!(groups > 80 && bytes <= 1 << 20, "{groups} groups of the kind {kind} take {bytes} bytes");
        runtime.block_on(async move { drop((client, bed)) });
    }
}

#[tokio::test]
async fn ka_90_a_new_topic_causes_one_assignment_whatever_the_members_ask_for() {
    let bed = Bed::start_secure().await;
    bed.create_topic("log-0", 1).await;
    let mut users = [bed.user("ann", &[(Consume, "log-*")]).await, bed.user("bob", &[(Consume, "*")]).await];
    let mut epochs = Vec::new();
    for number in 0..12 {
        let request = enter("g", &number.to_string(), "log-1");
        let request = match number % 3 {
            0 => request,
            1 => request.with_subscribed_topic_names(None).with_subscribed_topic_regex(Some(text("log-.*"))),
            _ => request.with_subscribed_topic_regex(Some(text(&format!("log-.|{number}")))),
        };
        epochs.push(users[number % 2].call(1, request).await.member_epoch);
    }
    let before = epochs[11];

    bed.create_topic("log-1", 12).await;

    for (number, epoch) in epochs.iter_mut().enumerate() {
        let beat = beat("g", &number.to_string(), *epoch).with_topic_partitions(Some(Vec::new()));
        *epoch = users[number % 2].call(1, beat).await.member_epoch;
    }
    assert_eq!(epochs, [before + 1; 12]);
}

#[tokio::test]
async fn ka_55_a_classic_rebalance_is_stored_only_at_its_end() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;
    let member = client.lead(join("g", "t"), "t").await;
    let coordinator = bed.session.coordinate("kafka.g").await.unwrap();
    let before = coordinator.roster().await.unwrap();

    let again = client.call(3, join("g", "t").with_member_id(text(&member))).await;
    // A refusal waits until all changes are stored.
    assert_eq!(client.heartbeat("g", "stranger", 1).await, Some(UnknownMemberId));

    assert_eq!((again.generation_id, coordinator.roster().await.unwrap()), (2, before));
}

#[tokio::test]
async fn ka_90_a_request_that_removes_many_members_causes_one_assignment() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;
    for number in 0..5 {
        client.call(1, enter("g", &number.to_string(), "t")).await;
    }
    let removing = |count: usize| {
        let named =
            (0..count).map(|number| MemberIdentity::default().with_member_id(text(&number.to_string())));
        LeaveGroupRequest::default().with_group_id(id("g")).with_members(named.collect())
    };

    let too_many = client.call(3, removing(1001)).await;
    let removed = client.call(3, removing(4)).await;

    assert_eq!(error(too_many.error_code), Some(InvalidRequest));
    assert_eq!(Vec::from_iter(removed.members.iter().map(|one| one.error_code)), [0; 4]);
    assert_eq!(client.call(1, beat("g", "4", 5)).await.member_epoch, 6);
}
