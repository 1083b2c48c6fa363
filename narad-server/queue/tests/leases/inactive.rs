//! A partition that had nothing to give out is left out of searches. Its next record is found all the same.

use std::{sync::Arc, time::Duration};

use futures_util::future::{join, maybe_done};
use narad_core::{
    format::Offset,
    identity::PartitionId,
    internal::testkit::{CallKind, Failure, Fault, seed},
    plugin::SilentWake,
    testkit::SimDisk,
};
use narad_queue::leases::Consume;

use crate::support::{BOUND, Bed, ID, pinned, poll, texts, wait};

/// Opens a topic whose partitions are all inactive.
async fn all_settled() -> Bed {
    let bed = Bed::open(&SimDisk::new(seed()));
    for partition in 0..3 {
        bed.put(partition, &["settled"]);
        bed.ack(&bed.next().await).await;
    }
    assert_eq!(bed.now().await, None);
    bed
}

/// The runtime has one thread, so the pump cannot run between a commit and the next consume.
#[tokio::test]
async fn a_consume_finds_a_commit_before_the_pump_does() {
    for request in [wait(Duration::ZERO), pinned(1, Duration::ZERO)] {
        let bed = all_settled().await;
        let _ahead_in_line = bed.park(wait(BOUND)).await;
        bed.put(1, &["a", "b"]);
        let mut consume = Box::pin(bed.consume(request));
        let _answer = poll(&mut consume);
        assert_eq!(bed.queues.stats(ID)[1].in_flight, 2, "{request:?}");
    }
}

#[tokio::test]
async fn only_a_long_poll_right_after_another_leaves_the_logs_to_the_pump() {
    let (none, short) = (Duration::ZERO, Duration::from_millis(1));
    for (pause, request, found) in
        [(none, wait(BOUND), 0), (short, wait(BOUND), 2), (none, wait(short), 2), (none, pinned(1, BOUND), 2)]
    {
        let bed = all_settled().await;
        tokio::time::pause();
        tokio::time::advance(short).await;
        let _ahead_in_line = bed.park(wait(BOUND)).await;
        tokio::time::advance(pause).await;
        bed.put(1, &["a", "b"]);

        let mut consume = Box::pin(maybe_done(bed.consume(request)));
        poll(&mut consume);

        assert_eq!(bed.queues.stats(ID)[1].in_flight, found, "{request:?} after {pause:?}");
        tokio::time::resume();
        consume.as_mut().await;
        assert_eq!(texts(&consume.as_mut().take_output().unwrap().unwrap()), ["b"]);
    }
}

#[tokio::test]
async fn each_long_poll_learns_that_no_log_opens() {
    let bed = Bed::open(&SimDisk::new(seed()));
    bed.disk.inject(Fault::fail(CallKind::List, Failure::Io).onwards());
    tokio::time::pause();
    let mut both = Box::pin(join(bed.consume(wait(BOUND)), bed.consume(wait(BOUND))));
    assert!(poll(&mut both).is_none());
    tokio::time::resume();

    assert!(matches!(both.await, (Err(_), Err(_))));
}

#[tokio::test]
async fn a_record_behind_a_closed_log_is_found() {
    for request in [wait(BOUND), pinned(1, BOUND)] {
        let bed = all_settled().await;
        let parked = bed.park(request).await;
        bed.log(1).close().unwrap();
        bed.put(1, &["a"]);
        assert_eq!(texts(&parked.await.unwrap().unwrap()), ["a"], "{request:?}");
    }
}

#[tokio::test]
async fn a_batch_takes_from_the_partitions_in_turn_and_the_next_one_goes_on_there() {
    let bed = all_settled().await;
    bed.put(0, &["a"; 9]);
    bed.put(1, &["b"]);
    bed.put(2, &["c"; 3]);
    let batch = async |max| texts(&bed.consume(Consume { max, ..wait(BOUND) }).await.unwrap()).concat();
    assert_eq!(batch(4).await, "aabc");
    assert_eq!(batch(1).await, "c");
    assert_eq!(batch(100).await, "aaaaaaac");
}

#[tokio::test]
async fn with_many_active_partitions_each_gives_ten_whole_batches_or_one_single_record() {
    let mut bed = Bed::open(&SimDisk::new(seed()));
    Arc::make_mut(&mut bed.topic.spec).partitions = 65;
    for partition in 0..65 {
        bed.put(partition, &["a"; 50]);
        // A partition that is still opening gets no turn.
        bed.consume(pinned(partition, BOUND)).await.unwrap();
    }
    let partitions = async |max| {
        let batch = bed.consume(Consume { max, ..wait(BOUND) }).await.unwrap();
        Vec::from_iter(batch.iter().map(|one| one.partition.0))
    };

    for number in 0..20 {
        assert_eq!(partitions(4).await, [number / 10; 4]);
    }
    for partition in 2..4 {
        assert_eq!(partitions(1).await, [partition]);
    }
}

#[tokio::test]
async fn each_of_many_pinned_consumers_gets_the_record_of_its_partition() {
    let mut bed = Bed::open(&SimDisk::new(seed()));
    Arc::make_mut(&mut bed.topic.spec).partitions = 50;
    let mut parked = Vec::new();
    for partition in 0..50 {
        parked.push((partition, bed.park(pinned(partition, BOUND)).await));
    }
    for (partition, consumer) in parked.into_iter().rev() {
        bed.put(partition, &[&partition.to_string()]);
        assert_eq!(texts(&consumer.await.unwrap().unwrap()), [partition.to_string()]);
    }
}

#[tokio::test]
async fn a_record_without_a_notification_is_found_by_a_wake_or_when_its_log_is_opened_again() {
    let mut bed = Bed::open(&SimDisk::new(seed()));
    Arc::make_mut(&mut bed.topic.spec).wake = Arc::new(SilentWake);

    let parked = bed.park(wait(BOUND)).await;
    bed.put(1, &["a"]);
    bed.queues.wake(ID);
    assert_eq!(texts(&parked.await.unwrap().unwrap()), ["a"]);

    let parked = bed.park(wait(BOUND)).await;
    bed.put(2, &["b"]);
    bed.log(2).close().unwrap();
    bed.queues.backlog(&bed.topic, PartitionId(2), Offset::ZERO, None).await.unwrap();
    assert_eq!(texts(&parked.await.unwrap().unwrap()), ["b"]);
}

/// Opens a topic with a segment for each message. The lease of the first message holds up the second.
async fn held_up() -> Bed {
    let mut bed = Bed::open_as(&SimDisk::new(seed()), ID, 4096);
    bed.topic.max_in_flight = 1;
    bed.put(1, &[&"a".repeat(5000), "b"]);
    bed.next().await;
    assert_eq!(bed.now().await, None);
    bed
}

#[tokio::test]
async fn a_consume_with_a_higher_limit_finds_the_record_that_was_held_up() {
    let mut bed = held_up().await;
    (bed.topic.version, bed.topic.max_in_flight) = (2, 2);
    assert_eq!(bed.now().await.as_deref(), Some("b"));
}

#[tokio::test]
async fn a_consume_finds_the_record_that_retention_has_freed() {
    let bed = held_up().await;
    bed.log(1).sweep(None).unwrap();
    assert_eq!(bed.now().await.as_deref(), Some("b"));
}

#[tokio::test]
async fn quiet_logs_stay_open_for_as_long_as_consumers_come() {
    let (bed, clock) = crate::clock::bed();
    let pass = |minutes| {
        clock.advance(Duration::from_mins(minutes));
        bed.store.tick();
    };

    for _ in 0..4 {
        assert_eq!(bed.now().await, None);
        pass(20);
    }

    assert_eq!(bed.store.counts().evicted, 0);
    pass(11);
    assert_eq!(bed.store.counts().evicted, 3);
}
