//! A transactional id outlives a change of its user (TX-25).

use std::time::Duration;

use kafka_protocol::ResponseError::TransactionalIdAuthorizationFailed;
use narad_broker::{Action, TableChange};

use super::producer::{Producer, Step::*, TIMEOUT, Version, pass, with_topics, write};
use crate::rig::{Bed, Client, until};

const GRANTS: &[(Action, &str)] = &[(Action::Produce, "t"), (Action::Consume, "t")];

/// Returns a broker, and the connections of `ann` and `bob`.
async fn start() -> (Bed, Client, Client) {
    let bed = with_topics(Bed::start_secure().await).await;
    let ann = bed.user("ann", GRANTS).await;
    let bob = bed.user("bob", GRANTS).await;
    (bed, ann, bob)
}

async fn assert_refused(client: &mut Client) {
    let refusal = Producer::new("p", Version::Two).take(client, &Init).await;
    assert_eq!(refusal, Some(TransactionalIdAuthorizationFailed));
}

/// Stores the claim of `user` as release 0.5.0 did.
async fn claim_by_name(bed: &Bed, user: &str) {
    let mut change = TableChange::default();
    change.set("user", Some(user.to_owned()));
    bed.session.update_own_table("kafka-txn.p", change).await.unwrap();
}

#[tokio::test]
async fn tx_25_the_id_of_a_deleted_user_goes_to_the_next_one_and_its_transaction_ends() {
    let (bed, mut ann, mut bob) = start().await;
    Producer::start(&mut ann, "p", Version::Two).await.run(&mut ann, &[write(0, "half")]).await;
    assert_refused(&mut bob).await;

    bed.session.delete_user("ann").await.unwrap();

    Producer::start(&mut bob, "p", Version::Two).await.run(&mut bob, &[write(0, "next"), Commit]).await;
    assert_eq!(bob.committed_values(0).await, ["next"]);
    assert_refused(&mut bed.user("ann", GRANTS).await).await;
}

#[tokio::test]
async fn tx_25_a_later_user_of_the_same_name_has_an_id_only_once_it_uses_it() {
    for is_first in [true, false] {
        let (bed, mut ann, mut bob) = start().await;
        Producer::start(&mut ann, "p", Version::Two).await;
        bed.session.delete_user("ann").await.unwrap();
        bed.clock.advance(Duration::from_millis(1));
        let mut later = bed.user("ann", GRANTS).await;
        let (first, second) = if is_first { (&mut later, &mut bob) } else { (&mut bob, &mut later) };

        Producer::start(first, "p", Version::Two).await;

        assert_refused(second).await;
    }
}

#[tokio::test]
async fn tx_25_an_admin_neither_claims_an_id_nor_takes_it_from_its_user() {
    let (bed, mut ann, mut bob) = start().await;
    let admin = &mut bed.user("operator", &[(Action::Admin, "*")]).await;
    Producer::start(admin, "p", Version::Two).await.run(admin, &[write(0, "a"), Commit]).await;

    Producer::start(&mut ann, "p", Version::Two).await;
    Producer::start(admin, "p", Version::Two).await;

    assert_refused(&mut bob).await;
}

#[tokio::test]
async fn tx_25_a_claim_without_a_time_holds_unless_its_user_is_gone_or_an_admin() {
    let (bed, mut ann, mut bob) = start().await;
    bed.user("operator", &[(Action::Admin, "*")]).await;
    Producer::start(&mut ann, "p", Version::Two).await;

    for user in ["ann", "external:ann 2"] {
        claim_by_name(&bed, user).await;
        assert_refused(&mut bob).await;
    }
    for user in ["operator", "gone"] {
        claim_by_name(&bed, user).await;
        Producer::start(&mut bob, "p", Version::Two).await;
    }
}

#[tokio::test]
async fn tx_25_a_released_id_goes_to_the_next_user_and_the_former_one_cannot_write_with_it() {
    let (bed, mut ann, mut bob) = start().await;
    Producer::start(&mut ann, "p", Version::Two).await.run(&mut ann, &[write(0, "half")]).await;

    assert!(bed.session.release_transactional_id("p").await.unwrap());

    let mut next = Producer::start(&mut bob, "p", Version::Two).await;
    next.run(&mut bob, &[write(0, "next")]).await;
    assert_eq!(next.take(&mut ann, &write(0, "of ann")).await, Some(TransactionalIdAuthorizationFailed));
    next.run(&mut bob, &[Commit]).await;
    assert_eq!(bob.committed_values(0).await, ["next"]);
    assert!(!bed.session.release_transactional_id("unknown").await.unwrap());
}

#[tokio::test]
async fn tx_25_the_transaction_of_a_released_id_ends_by_its_producer_or_its_timeout() {
    let (bed, mut ann, _) = start().await;
    let mut producer = Producer::start(&mut ann, "p", Version::Two).await;
    producer.run(&mut ann, &[write(0, "committed")]).await;

    bed.session.release_transactional_id("p").await.unwrap();
    producer.run(&mut ann, &[Commit, write(0, "late")]).await;
    pass(&bed, 2 * TIMEOUT).await;

    until(async || ann.is_stable(0).await).await;
    assert_eq!(ann.committed_values(0).await, ["committed"]);
}
