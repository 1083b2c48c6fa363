//! Each change that frees a message wakes the consumers that wait. The leases last an hour, so no timer does it.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use narad_core::{
    format::Batch,
    testkit::{SimDisk, seed},
};
use narad_queue::{
    headers::GROUP,
    leases::{Consume, DeadLetter, DeadLetters, Delivery, QueueError, Settle},
};
use tokio::{sync::Semaphore, task::JoinHandle, time::timeout};

use crate::support::{BOUND, Bed, HOUR, pinned, poll, texts, wait};

/// A dead-letter topic that takes one message for each permit.
#[derive(Debug)]
struct Slow(Semaphore);

#[async_trait]
impl DeadLetters for Slow {
    async fn copy(&self, _: DeadLetter) -> bool {
        self.0.acquire().await.unwrap().forget();
        true
    }
}

fn bed_with_dead_letters() -> (Bed, Arc<Slow>) {
    let (mut bed, dead) = (Bed::open(&SimDisk::new(seed())), Arc::new(Slow(Semaphore::new(0))));
    (bed.topic.has_dead_letter, bed.topic.max_deliveries) = (true, 1);
    bed.queues.set_dead_letters(Arc::<Slow>::clone(&dead));
    (bed, dead)
}

/// Lets the pump handle the commits so far. The tests have one thread, so it is idle afterwards.
async fn rest() {
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
}

async fn woken(parked: JoinHandle<Result<Vec<Delivery>, QueueError>>) -> Vec<String> {
    texts(&timeout(BOUND, parked).await.expect("the consumer sleeps on").unwrap().unwrap())
}

#[tokio::test]
async fn ms_50_a_move_to_the_dead_letters_frees_the_next_message_of_its_key() {
    let (mut bed, dead) = bed_with_dead_letters();
    bed.topic.ordered = true;
    bed.put_with("k", &[], "first");
    bed.put_with("k", &[], "second");
    let first = bed.next().await;
    let parked = bed.park(wait(HOUR)).await;
    bed.settle(&first, Settle::Release { after: Duration::ZERO }).await.unwrap();
    rest().await;

    dead.0.add_permits(1);

    assert_eq!(woken(parked).await, ["second"]);
}

#[tokio::test]
async fn a_reject_frees_its_place_in_flight_before_the_copy_is_made() {
    let (mut bed, _dead) = bed_with_dead_letters();
    bed.topic.max_in_flight = 1;
    bed.put(0, &["first", "second"]);
    let first = bed.next().await;
    let parked = bed.park(wait(HOUR)).await;
    rest().await;

    let mut reject = Box::pin(bed.queues.reject(&bed.topic, first.receipt, "why".into()));

    assert!(poll(&mut reject).is_none(), "the dead-letter topic hangs");
    assert_eq!(woken(parked).await, ["second"]);
}

#[tokio::test]
async fn a_message_for_another_group_frees_its_place_in_flight() {
    let mut bed = Bed::open(&SimDisk::new(seed()));
    bed.topic.max_in_flight = 2;
    assert_eq!(bed.now().await, None);
    bed.put(0, &["first"]);
    bed.put_with("", &[(GROUP, "other")], "not for us");
    // With so many behind them, records are read on another thread.
    bed.log(0).commit(std::iter::repeat_n((b"", b"second"), 600).collect::<Batch>()).unwrap();
    rest().await;
    // The second consumer joins the line between the assignment and the lease of the first one.
    let mut first = Box::pin(bed.consume(Consume { max: 2, ..pinned(0, HOUR) }));
    let early = poll(&mut first);
    let other = bed.clone();
    let mut second = Box::pin(async move { other.consume(wait(HOUR)).await });
    let served = poll(&mut second);

    let first = if let Some(first) = early { first } else { first.await };

    assert_eq!(texts(&first.unwrap()), ["first"]);
    let second = tokio::spawn(async move { if let Some(served) = served { served } else { second.await } });
    assert_eq!(woken(second).await, ["second"]);
}
