//! The rules of a classic group, one at a time.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::{iter, time::Duration};

use bytes::Bytes;
use kafka_protocol::ResponseError::{self, *};
use tokio::time::Instant;

use super::{Answer, Group, Join, JoinRefusal, Joined, Phase, Protocol, Synced};
use crate::groups::member::{Client, MAX_MEMBERS, Sender};

pub(super) const SESSION: Duration = Duration::from_secs(10);
pub(super) const REBALANCE: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);

/// The first request of a member that gets `id` at once.
pub(in crate::groups) fn first(id: &str) -> Join {
    Join {
        member_id: String::new(),
        new_id: id.to_owned(),
        instance_id: None,
        client: Client::default(),
        session_timeout: SESSION,
        rebalance_timeout: REBALANCE,
        protocol_type: "consumer".to_owned(),
        protocols: protocols(&["range"]),
        topics: ["t".to_owned()].into(),
        version: 3,
    }
}

fn again(id: &str) -> Join {
    Join { member_id: id.to_owned(), ..first("unused") }
}

fn instance(instance_id: &str, id: &str) -> Join {
    Join { instance_id: Some(instance_id.to_owned()), version: 9, ..first(id) }
}

fn protocols(names: &[&str]) -> Vec<Protocol> {
    names.iter().map(|&name| Protocol { name: name.to_owned(), metadata: Bytes::new() }).collect()
}

fn sender(id: &str, generation: i32) -> Sender<'_> {
    Sender::new(id, None, generation)
}

fn joined(mut answer: Answer<Joined, JoinRefusal>) -> Joined {
    answer.try_recv().unwrap().unwrap()
}

fn refusal(mut answer: Answer<Joined, JoinRefusal>) -> JoinRefusal {
    answer.try_recv().unwrap().unwrap_err()
}

/// Syncs. A leader assigns to `a` and `b` their own names.
fn sync(group: &mut Group, now: Instant, id: &str, generation: i32) -> Answer<Synced, ResponseError> {
    let assignments = [("a", &b"a"[..]), ("b", b"b")];
    group.sync(now, sender(id, generation), (None, None), assignments.into_iter())
}

/// Returns a group in generation 2 that waits for the assignment of its leader `a`.
fn syncing(now: Instant, a: Join, b: Join) -> Group {
    let mut group = Group::default();
    joined(group.join(now, a.clone()));
    let waiting = group.join(now, b);
    joined(group.join(now, Join { member_id: "a".to_owned(), ..a }));
    assert_eq!(joined(waiting).generation, 2);
    group
}

fn stable(now: Instant, a: Join, b: Join) -> Group {
    let mut group = syncing(now, a, b);
    drop(sync(&mut group, now, "a", 2));
    drop(sync(&mut group, now, "b", 2));
    group
}

#[test]
fn ka_50_a_first_member_waits_for_no_others() {
    let mut group = Group::default();

    let joined = joined(group.join(Instant::now(), first("a")));

    assert_eq!((joined.generation, &*joined.leader, joined.members.len()), (1, "a", 1));
}

#[test]
fn ka_50_a_leave_starts_a_rebalance_in_which_members_may_commit() {
    let now = Instant::now();
    let mut group = stable(now, first("a"), first("b"));

    group.leave(now, "a", None).unwrap();

    assert_eq!(group.heartbeat(now, sender("b", 2)), Err(RebalanceInProgress));
    assert_eq!(group.check_commit(now, sender("b", 2)), Ok(()));
    assert_eq!(joined(group.join(now, again("b"))).leader, "b");
    assert_eq!(group.check_commit(now, sender("b", 2)), Err(IllegalGeneration));
    assert_eq!(group.check_commit(now, sender("b", 3)), Err(RebalanceInProgress));
    assert_eq!(group.heartbeat(now, sender("a", 3)), Err(UnknownMemberId));
}

#[test]
fn ka_50_a_waiting_member_outlives_its_session_and_a_slow_one_goes_at_the_timeout() {
    let now = Instant::now();
    let mut group = stable(now, first("a"), first("b"));
    let mut waiting = group.join(now, again("a"));

    for second in 1..60 {
        assert_eq!(group.heartbeat(now + SECOND * second, sender("b", 2)), Err(RebalanceInProgress));
        group.expire(now + SECOND * second);
    }
    assert!(waiting.try_recv().is_err());
    group.expire(now + REBALANCE);

    assert_eq!(joined(waiting).members.len(), 1);
    assert_eq!(group.deadline(), Some(now + REBALANCE + SESSION));
}

#[test]
fn ka_50_a_leader_that_dies_before_it_assigns_costs_one_session() {
    let now = Instant::now();
    let mut group = syncing(now, first("a"), first("b"));
    let mut waiting = sync(&mut group, now, "b", 2);

    group.expire(group.deadline().unwrap());

    assert_eq!(waiting.try_recv().unwrap(), Err(RebalanceInProgress));
    assert_eq!(group.deadline(), Some(now + SESSION * 2));
    assert_eq!(joined(group.join(now + SESSION, again("b"))).leader, "b");
}

#[test]
fn ka_50_a_leader_that_lives_and_never_assigns_goes_at_the_timeout() {
    let now = Instant::now();
    let mut group = syncing(now, first("a"), first("b"));
    let mut waiting = sync(&mut group, now, "b", 2);

    for second in 1..=60 {
        group.heartbeat(now + SECOND * second, sender("a", 2)).unwrap();
        group.expire(now + SECOND * second);
    }

    assert_eq!(waiting.try_recv().unwrap(), Err(RebalanceInProgress));
    assert_eq!(group.members.keys().collect::<Vec<_>>(), ["b"]);
}

#[test]
fn ka_50_only_the_leader_or_new_metadata_start_a_rebalance_by_joining_again() {
    let now = Instant::now();
    let changed = Join { protocols: protocols(&["sticky", "range"]), ..again("b") };
    for (join, rebalances) in [(again("b"), false), (again("a"), true), (changed, true)] {
        let mut group = stable(now, first("a"), first("b"));

        drop(group.join(now, join));

        assert_eq!(group.phase != Phase::Stable, rebalances);
    }
}

#[test]
fn ka_50_the_group_takes_a_protocol_that_all_offer() {
    let now = Instant::now();
    let offering = |id, names| Join { protocols: protocols(names), ..first(id) };
    let mut group = stable(now, offering("a", &["sticky", "range"]), offering("b", &["robin", "range"]));
    let of_connect = Join { protocol_type: "connect".to_owned(), ..first("c") };

    for join in [offering("c", &["sticky"]), offering("c", &[]), of_connect] {
        assert_eq!(refusal(group.join(now, join)), InconsistentGroupProtocol.into());
    }
    let mut wrong = group.sync(now, sender("b", 2), (None, Some("robin")), iter::empty());

    assert_eq!(wrong.try_recv().unwrap(), Err(InconsistentGroupProtocol));
    assert_eq!((&*group.protocol, group.phase), ("range", Phase::Stable));
}

#[test]
fn ka_51_an_id_that_is_given_out_holds_nobody_up_and_ends_with_its_session() {
    let now = Instant::now();
    let mut group = Group::default();
    let of_version_4 = |id| Join { version: 4, ..first(id) };

    assert_eq!(refusal(group.join(now, of_version_4("a"))), JoinRefusal::IdRequired("a".to_owned()));
    assert_eq!(refusal(group.join(now, of_version_4("b"))), JoinRefusal::IdRequired("b".to_owned()));
    assert_eq!(joined(group.join(now, again("a"))).generation, 1);
    group.expire(now + SESSION);

    assert_eq!(refusal(group.join(now + SESSION, again("b"))), UnknownMemberId.into());
    assert_eq!(group.deadline(), None);
}

#[test]
fn ka_52_a_static_member_returns_without_a_rebalance_and_fences_its_predecessor() {
    let now = Instant::now();
    let mut group = stable(now, instance("one", "a"), instance("two", "b"));

    let follower = joined(group.join(now, instance("two", "b2")));
    let leader = joined(group.join(now, instance("one", "a2")));
    let old_leader = joined(group.join(now, Join { version: 5, ..instance("one", "a3") }));

    assert_eq!((follower.generation, group.phase), (2, Phase::Stable));
    assert_eq!(sync(&mut group, now, "b2", 2).try_recv().unwrap().unwrap().assignment, "b");
    assert_eq!(group.heartbeat(now, Sender::new("b", Some("two"), 2)), Err(FencedInstanceId));
    assert_eq!((&*leader.leader, leader.skips_assignment, leader.members.len()), ("a2", true, 2));
    assert_eq!((&*old_leader.leader, old_leader.skips_assignment), ("a2", false));
}

#[test]
fn ka_52_a_static_member_with_other_topics_or_during_a_sync_starts_a_rebalance() {
    let now = Instant::now();
    let mut settled = stable(now, first("a"), instance("two", "b"));
    let mut assigning = syncing(now, first("a"), instance("two", "b"));
    let mut predecessor = sync(&mut assigning, now, "b", 2);

    drop(settled.join(now, Join { topics: ["u".to_owned()].into(), ..instance("two", "b2") }));
    drop(assigning.join(now, instance("two", "b2")));

    assert!(matches!((settled.phase, assigning.phase), (Phase::Joining(_), Phase::Joining(_))));
    assert_eq!(predecessor.try_recv().unwrap(), Err(FencedInstanceId));
    assert_eq!(settled.leave(now, "", Some("two")), Ok(()));
    assert_eq!(settled.leave(now, "", Some("two")), Err(UnknownMemberId));
}

#[test]
fn ka_56_a_group_has_at_most_1000_members_and_as_many_unused_ids() {
    let now = Instant::now();
    let mut group = Group::default();
    for number in 0..=MAX_MEMBERS {
        drop(group.join(now, Join { version: 4, ..first(&format!("unused-{number}")) }));
    }
    for number in 0..MAX_MEMBERS {
        drop(group.join(now, first(&number.to_string())));
    }

    assert_eq!(refusal(group.join(now, first("more"))), GroupMaxSizeReached.into());
    assert_eq!(joined(group.join(now, again("0"))).members.len(), MAX_MEMBERS);
    assert_eq!(group.offered.len(), MAX_MEMBERS);
}
