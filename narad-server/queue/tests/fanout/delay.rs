//! Delayed copies are never early by the wall clock, and arrive within a second of being due, even if the clock is set.

use std::{collections::HashSet, time::Duration};

use narad_core::{disk::Disk as _, format::Batch, internal::testkit::seed};

use crate::support::{Bed, CHILDREN, PARENT, disk, link, pass, settle};

const CHILD: &str = CHILDREN[0];
const MINUTE: Duration = Duration::from_secs(60);
const MS: Duration = Duration::from_millis(1);
/// A due message arrives within this time.
const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_message_is_copied_when_it_is_due_and_no_earlier() {
    let (disk, clock) = disk(seed());
    let bed = Bed::open(&disk, &clock);
    bed.link(&[link(CHILD, 1, MINUTE)]).await;
    bed.produce(0, &["a"]);
    clock.advance(MINUTE / 2);
    bed.produce(0, &["b"]);
    settle().await;
    clock.advance(MINUTE / 2 - MS);
    pass(10 * MINUTE).await;
    assert_eq!(bed.payloads(CHILD, 0), [""; 0], "a millisecond is missing");
    assert_eq!(bed.fanout.lags(&[1]).await[0].messages, 2);
    clock.advance(MS);
    pass(SECOND + MS).await;
    assert_eq!(bed.payloads(CHILD, 0), ["a"]);
    clock.advance(MINUTE / 2 - MS);
    pass(10 * MINUTE).await;
    assert_eq!(bed.payloads(CHILD, 0), ["a"]);
    clock.advance(MS);
    pass(SECOND + MS).await;
    assert_eq!(bed.payloads(CHILD, 0), ["a", "b"]);
    bed.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_delay_takes_its_time_whichever_way_the_clock_is_set() {
    for step_ms in [-3_600_000, 3_600_000] {
        let (disk, clock) = disk(seed());
        let bed = Bed::open(&disk, &clock);
        bed.link(&[link(CHILD, 1, MINUTE)]).await;
        bed.produce(0, &["before"]);
        settle().await;

        clock.set_unix_ms(narad_core::clock::Clock::unix_ms(&clock) + step_ms);
        for payload in ["after", "later"] {
            clock.advance(10 * SECOND);
            bed.produce(0, &[payload]);
            settle().await;
        }

        clock.advance(30 * SECOND);
        for copied in 1..=3 {
            clock.advance(10 * SECOND - MS);
            pass(2 * SECOND).await;
            assert_eq!(bed.payloads(CHILD, 0).len(), copied - 1, "{step_ms}");
            clock.advance(MS);
            pass(2 * SECOND).await;
            assert_eq!(bed.payloads(CHILD, 0).len(), copied, "{step_ms}");
        }
        bed.close().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_without_a_delay_does_not_care_about_the_clock() {
    let (disk, clock) = disk(seed());
    let bed = Bed::open(&disk, &clock);
    bed.link(&[link(CHILD, 1, Duration::ZERO)]).await;
    bed.produce(0, &["a"]);
    clock.set_unix_ms(1);
    settle().await;
    assert_eq!(bed.payloads(CHILD, 0), ["a"]);
    bed.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_delay_goes_on_over_a_restart_and_over_a_log_that_was_closed_for_being_idle() {
    let (disk, clock) = disk(seed());
    let bed = Bed::open(&disk, &clock);
    bed.link(&[link(CHILD, 1, MINUTE)]).await;
    bed.produce(0, &["a"]);
    settle().await;
    bed.close().await;
    clock.advance(MINUTE / 2);
    let bed = Bed::open(&disk, &clock);
    bed.link(&[link(CHILD, 1, MINUTE)]).await;
    settle().await;
    assert_eq!(bed.payloads(CHILD, 0), [""; 0]);
    bed.log(PARENT, 0).close().unwrap();
    clock.advance(MINUTE / 2);
    pass(SECOND + MS).await;
    assert_eq!(bed.payloads(CHILD, 0), ["a"]);
    bed.close().await;
}

#[tokio::test(start_paused = true)]
async fn how_long_messages_have_been_due_is_told() {
    let (disk, clock) = disk(seed());
    let bed = Bed::open(&disk, &clock);
    bed.link(&[link(CHILD, 1, MINUTE)]).await;
    bed.codecs[0].refuses.store(true, std::sync::atomic::Ordering::SeqCst);
    bed.produce(0, &["a"]);
    settle().await;
    let due = async || bed.fanout.stats().await[0].partitions[0].due_seconds;
    assert_eq!(due().await, 0);
    clock.advance(MINUTE + Duration::from_secs(90));
    pass(SECOND + MS).await;
    assert_eq!(due().await, 90);
    bed.codecs[0].refuses.store(false, std::sync::atomic::Ordering::SeqCst);
    pass(2 * SECOND).await;
    assert_eq!(due().await, 0);
    bed.close().await;
}

/// Puts a file in place of a partition of the child, so that it cannot be opened.
fn block(bed: &Bed, partition: u32) {
    bed.disk.plant(blocked(partition), b"a file in its place".to_vec());
}

fn unblock(bed: &Bed, partition: u32) {
    bed.disk.remove_file(blocked(partition).as_ref()).unwrap();
}

fn blocked(partition: u32) -> String {
    format!("/data/topics/{CHILD}/p{partition:05}")
}

/// Commits thirty messages to the parent whose keys cover all partitions of the child.
fn produce_thirty(bed: &Bed, name: &str) {
    let keys: Vec<String> = (0..30).map(|n| format!("{name}-{n:02}")).collect();
    let batch: Batch = keys.iter().map(|key| (key.as_bytes(), key.as_bytes())).collect();
    bed.log(PARENT, 0).commit(batch).unwrap();
}

/// Returns how many of the thirty messages have reached the child, and how many copies there are beyond one each.
fn arrived(bed: &Bed, name: &str) -> (usize, usize) {
    let found = (0..3).flat_map(|partition| bed.payloads(CHILD, partition));
    let found: Vec<String> = found.filter(|payload| payload.starts_with(name)).collect();
    let different: HashSet<&String> = found.iter().collect();
    (different.len(), found.len() - different.len())
}

#[tokio::test(start_paused = true)]
async fn what_became_due_while_an_older_batch_was_retried_follows_it_at_once() {
    let (disk, clock) = disk(seed());
    let bed = Bed::open(&disk, &clock);
    bed.link(&[link(CHILD, 1, MINUTE)]).await;
    block(&bed, 1);
    for (name, apart) in [("first", 10), ("second", 40), ("third", 10)] {
        produce_thirty(&bed, name);
        clock.advance(apart * SECOND);
    }
    // The first message is due, but one partition of the child refuses its part.
    pass(2 * SECOND).await;
    clock.advance(10 * SECOND);
    pass(2 * SECOND).await;
    unblock(&bed, 1);
    pass(2 * SECOND).await;
    assert_eq!(["first", "second", "third"].map(|name| arrived(&bed, name)), [(30, 0), (30, 0), (0, 0)]);
    clock.advance(MINUTE);
    pass(2 * SECOND).await;
    assert_eq!(arrived(&bed, "third"), (30, 0));
    bed.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_clock_stepped_back_between_two_tries_of_a_batch_loses_nothing_of_it() {
    let (disk, clock) = disk(seed());
    let bed = Bed::open(&disk, &clock);
    bed.link(&[link(CHILD, 1, MINUTE)]).await;
    block(&bed, 1);
    block(&bed, 2);
    produce_thirty(&bed, "early");
    clock.advance(10 * SECOND);
    produce_thirty(&bed, "late");
    clock.advance(MINUTE);
    // Both messages are due, and one partition of the child takes its part of both.
    pass(2 * SECOND).await;
    clock.set_unix_ms(narad_core::clock::Clock::unix_ms(&clock) - 5000);
    // Now only one message is due, and another partition takes its part of it.
    unblock(&bed, 1);
    pass(2 * SECOND).await;
    clock.advance(MINUTE);
    pass(2 * SECOND).await;
    unblock(&bed, 2);
    pass(2 * SECOND).await;
    assert_eq!(arrived(&bed, "early"), (30, 0));
    assert_eq!(arrived(&bed, "late").0, 30);
    bed.close().await;
}
