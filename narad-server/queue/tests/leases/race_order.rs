//! Consumers of an ordered topic beside each other, and beside a redrive.

use std::time::Duration;

use narad_core::{
    format::{Batch, Offset},
    identity::PartitionId,
    internal::testkit::{CallKind, Fault, Gate, seed},
    testkit::SimDisk,
};
use narad_queue::{
    headers::{DELIVER_AT, GROUP},
    leases::{Group, Runs, Settle},
};
use tokio::time::timeout;

use crate::support::{BOUND, Bed, HOUR, poll, texts, wait};

/// Opens an ordered topic with these messages. The first character of each is its key.
async fn ordered(messages: &[&str]) -> Bed {
    let mut bed = Bed::open(&SimDisk::new(seed()));
    bed.topic.ordered = true;
    assert_eq!(bed.now().await, None);
    messages.iter().for_each(|text| bed.put_with(&text[..1], &[], text));
    bed
}

#[tokio::test]
async fn ms_50_no_message_overtakes_one_that_a_redrive_holds() {
    for (how, next) in [(Settle::Undelivered, "a1"), (Settle::Ack, "a2")] {
        let bed = ordered(&["a1", "a2"]).await;
        let picked = bed.queues.pick(&bed.topic, PartitionId(0), Offset::ZERO, 1).await.unwrap();
        let parked = bed.park(wait(HOUR)).await;

        bed.settle(&picked[0], how).await.unwrap();

        assert_eq!(texts(&timeout(BOUND, parked).await.unwrap().unwrap().unwrap()), [next]);
    }
}

#[tokio::test]
async fn a_consume_without_a_wait_gets_its_turn_after_a_slow_reader() {
    let (bed, gate) = (ordered(&["a", "b"]).await, Gate::new());
    bed.log(0).uncache(Offset::ZERO..2u32.into());
    bed.disk.inject(Fault::hold(CallKind::Read, &gate).named("*.log"));
    let (mut first, mut second) = (Box::pin(bed.now()), Box::pin(bed.now()));
    assert!(poll(&mut first).is_none());

    let early = timeout(Duration::from_millis(20), &mut second).await;
    gate.open();

    assert_eq!(early.ok(), None);
    assert_eq!([first.await.unwrap(), second.await.unwrap()], ["a", "b"]);
}

#[tokio::test]
async fn the_repeat_of_an_attempt_that_still_waits_gets_the_same_lease() {
    let (bed, mut runs) = (ordered(&[]).await, Runs::default());
    runs.attempt = Some(7);
    let attempt = || Box::pin(bed.queues.consume_runs(&bed.topic, wait(BOUND), runs));
    let (mut first, mut second) = (attempt(), attempt());
    assert!(poll(&mut first).is_none() && poll(&mut second).is_none());

    bed.put_with("a", &[], "a");
    bed.put_with("b", &[], "b");

    assert_eq!(first.await.unwrap()[0].receipt, second.await.unwrap()[0].receipt);
    assert_eq!(bed.now().await.unwrap(), "b");
}

#[tokio::test]
async fn ms_50_a_message_that_another_group_has_parked_hides_none_of_ours() {
    let bed = ordered(&["a0"]).await;
    let mut other = bed.clone();
    other.topic.group = Group { id: 1, name: "other".into(), ..Group::default() };
    bed.put_with("a", &[(DELIVER_AT, "99999999999999")], "a1");
    // So many wait behind the first of these that later ones are parked.
    bed.log(0).commit(std::iter::repeat_n((b"x", b"x"), 1100).collect::<Batch>()).unwrap();
    bed.put_with("a", &[(GROUP, "other")], "not for us");
    let first = bed.next().await;
    assert_eq!(texts(&[bed.next().await, other.next().await, other.next().await]), ["x", "a0", "x"]);
    assert_eq!([bed.now().await, other.now().await], [None, None]);

    bed.ack(&first).await;
    bed.put_with("a", &[], "a2");

    assert_eq!(bed.now().await, None);
}
