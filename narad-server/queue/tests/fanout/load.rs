//! Children that are slow or busy: their lag shows, and they leave room for others.

use std::{sync::atomic::Ordering, time::Duration};

use narad_core::{format::Batch, internal::testkit::seed};

use crate::support::{Bed, CHILDREN, child_id, disk, link, pass, settle};

const CHILD: &str = CHILDREN[0];
const MINUTE: Duration = Duration::from_secs(60);
const MS: Duration = Duration::from_millis(1);

impl Bed {
    fn let_new_passes_hang(&self, hang: bool) {
        self.topics.1.store(hang, Ordering::SeqCst);
    }

    async fn due_seconds(&self) -> Vec<u64> {
        self.fanout.stats().await[0].partitions.iter().map(|lag| lag.due_seconds).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn the_due_lag_grows_while_a_pass_hangs() {
    let (disk, clock) = disk(seed());
    let bed = Bed::open(&disk, &clock);
    bed.link(&[link(CHILD, 1, Duration::ZERO)]).await;
    bed.produce(0, &["copied"]);
    settle().await;
    clock.advance(MINUTE);
    bed.let_new_passes_hang(true);
    bed.produce(0, &["waits"]);
    settle().await;

    clock.advance(MINUTE);

    assert_eq!(bed.due_seconds().await, [60, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn the_due_lag_is_the_age_of_a_backlog_that_is_being_copied() {
    let (disk, clock) = disk(seed());
    let bed =
        Bed::open_with(&disk, &clock, |settings| (settings.max_batch_records, settings.linger_ms) = (1, 0))
            .unwrap();
    bed.produce(0, &["x"; 5000]);
    clock.advance(MINUTE);

    bed.link(&[link(CHILD, 1, Duration::ZERO)]).await;
    while bed.records(CHILD, 0).is_empty() {
        tokio::task::yield_now().await;
    }
    bed.let_new_passes_hang(true);

    assert_eq!(bed.due_seconds().await, [60, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_parent_leaves_a_slot_to_the_others() {
    let (disk, clock) = disk(seed());
    let bed = Bed::open(&disk, &clock);
    // As many children as there are slots.
    let mut links =
        Vec::from_iter((1..=16).map(|epoch| link(&format!("child-{epoch}"), epoch, Duration::ZERO)));
    bed.produce(0, &["hangs"]);
    bed.let_new_passes_hang(true);
    bed.link(&links).await;
    settle().await;
    bed.let_new_passes_hang(false);

    bed.log(CHILD, 0).commit(Batch::of(b"", b"other")).unwrap();
    let mut other = link(CHILDREN[1], 17, Duration::ZERO);
    (other.parent, other.parent_id) = (CHILD.into(), child_id(CHILD));
    links.push(other);
    bed.link(&links).await;
    settle().await;

    assert_eq!(bed.payloads(CHILDREN[1], 0), ["other"]);
}

#[tokio::test(start_paused = true)]
async fn messages_that_become_due_one_after_the_other_share_commits() {
    let (disk, clock) = disk(seed());
    let bed = Bed::open(&disk, &clock);
    bed.link(&[link(CHILD, 1, MS * 200)]).await;

    for ms in 0..330 {
        if ms < 100 {
            bed.produce(0, &["x"]);
        }
        clock.advance(MS);
        pass(MS).await;
    }

    assert_eq!(bed.records(CHILD, 0).len(), 100);
    let commits = bed.codecs[0].asked.load(Ordering::SeqCst);
    assert!(commits <= 6, "{commits}");
}
