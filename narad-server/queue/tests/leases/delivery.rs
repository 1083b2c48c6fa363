//! Delivery to consumers: each message once, partitions in turn, batches within their limits, and all of it across
//! restarts.

use std::time::Duration;

use narad_core::{
    identity::PartitionId,
    internal::testkit::{CallKind, Failure, Fault, seed},
    testkit::SimDisk,
};
use narad_queue::leases::{Consume, QueueError, Runs, Settle};

use crate::support::{BOUND, Bed, pinned, text, texts, wait};

#[tokio::test(flavor = "multi_thread")]
async fn what_was_acked_is_not_delivered_after_a_restart_and_all_else_is() {
    let bed = Bed::open(&SimDisk::new(seed()));
    bed.put(0, &["a", "b", "c", "d"]);
    let mut leased = Vec::new();
    for _ in 0..4 {
        leased.push(bed.next().await);
    }
    for n in [0, 2] {
        bed.ack(&leased[n]).await;
    }
    let bed = bed.restart();
    for old in &leased {
        assert!(matches!(bed.settle(old, Settle::Ack).await, Err(QueueError::Gone)), "another life's lease");
    }
    assert_eq!(
        [bed.now().await, bed.now().await, bed.now().await].map(Option::unwrap_or_default),
        ["b", "d", ""]
    );
    for old in &leased {
        assert!(matches!(
            bed.settle(old, Settle::Release { after: Duration::ZERO }).await,
            Err(QueueError::Gone)
        ));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_partition_does_not_starve_the_others() {
    let bed = Bed::open(&SimDisk::new(seed()));
    bed.put(0, &["a"; 10]);
    bed.put(1, &["b"]);
    bed.put(2, &["c"]);
    // Open all partitions first, because one that is still opening gets no turn.
    for partition in 0..3 {
        let opened = bed.consume(pinned(partition, Duration::from_secs(30))).await.unwrap();
        bed.settle(&opened[0], Settle::Release { after: Duration::ZERO }).await.unwrap();
    }
    let mut first = [bed.next().await, bed.next().await, bed.next().await].map(|delivery| text(&delivery));
    first.sort();
    assert_eq!(first, ["a", "b", "c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pinned_consumer_gets_its_partition_alone() {
    let bed = Bed::open(&SimDisk::new(seed()));
    bed.put(0, &["a"]);
    bed.put(2, &["c"]);
    let request = pinned(2, Duration::ZERO);
    assert_eq!(texts(&bed.consume(request).await.unwrap()), ["c"]);
    assert!(bed.consume(request).await.unwrap().is_empty());
    assert_eq!(bed.now().await.unwrap(), "a");
    assert!(matches!(bed.consume(pinned(3, Duration::ZERO)).await, Err(QueueError::Storage(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_is_bounded_by_records_and_bytes_and_gives_the_rest_back() {
    let bed = Bed::open(&SimDisk::new(seed()));
    bed.put(0, &["aaaa", "bbbb", "cccc", "dddd", "eeee"]);
    let ask = |max, max_bytes| bed.consume(Consume { max, max_bytes, ..wait(Duration::ZERO) });
    let leased = ask(2, 100).await.unwrap();
    assert_eq!(texts(&leased), ["aaaa", "bbbb"]);
    let leased = ask(100, 9).await.unwrap();
    assert_eq!(texts(&leased), ["cccc", "dddd"]);
    bed.settle(&leased[0], Settle::Release { after: Duration::ZERO }).await.unwrap();
    assert_eq!(texts(&ask(100, 1).await.unwrap()), ["cccc"], "a larger one comes alone");
    assert_eq!(texts(&ask(0, 100).await.unwrap()), ["eeee"]);
    assert!(ask(100, 100).await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_takes_from_all_partitions_and_receipts_name_them() {
    let bed = Bed::open(&SimDisk::new(seed()));
    assert_eq!(bed.now().await, None, "opens them");
    (0..3).for_each(|partition| bed.put(partition, &["x", "y"]));
    let leased = bed.consume(Consume { max: 100, ..wait(Duration::ZERO) }).await.unwrap();
    assert_eq!(leased.len(), 6);
    for delivery in &leased {
        assert_eq!(
            (delivery.receipt.partition, delivery.receipt.offset),
            (delivery.partition, delivery.record.offset)
        );
        assert_eq!(delivery.receipt.to_string().parse(), Ok(delivery.receipt));
        bed.ack(delivery).await;
        assert!(matches!(bed.settle(delivery, Settle::Ack).await, Err(QueueError::Gone)), "settled already");
    }
    assert_eq!([0, 1, 2].map(|partition| bed.frontier(partition)), [Some(1); 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_consumers_share_the_messages_and_none_is_held_by_two() {
    let bed = Bed::open(&SimDisk::new(seed()));
    let mut tasks = Vec::new();
    for _ in 0..20 {
        let bed = bed.clone();
        tasks.push(tokio::spawn(async move {
            let mut mine = Vec::new();
            while mine.len() < 15 {
                let delivery = bed.next().await;
                bed.ack(&delivery).await;
                mine.push(text(&delivery));
            }
            mine
        }));
    }
    for n in 0..300u32 {
        bed.put(n % 3, &[&n.to_string()]);
    }
    let mut all: Vec<u32> = Vec::new();
    for task in tasks {
        all.extend(task.await.unwrap().iter().map(|text| text.parse::<u32>().unwrap()));
    }
    all.sort_unstable();
    assert_eq!(all, (0..300).collect::<Vec<_>>());
    assert_eq!(bed.now().await, None);
    assert_eq!([0, 1, 2].map(|partition| bed.frontier(partition)), [Some(99); 3]);
}

#[tokio::test]
async fn a_batch_keeps_only_the_frames_of_its_last_read_in_memory() {
    let bed = Bed::open(&SimDisk::new(seed()));
    for partition in 0..3 {
        bed.put(partition, &["opens the partition"]);
        bed.ack(&bed.next().await).await;
    }
    (0..3).for_each(|partition| bed.put_with_to(partition, "key", &[("name", "value")], "text"));

    // A batch near its limit of bytes stays in the order of its reads.
    let batch = bed.consume(Consume { max: 3, max_bytes: 120, ..wait(BOUND) }).await.unwrap();

    let shares_memory = batch.iter().map(|delivery| {
        let cached = bed.log(delivery.partition.0).read(delivery.record.offset).unwrap();
        assert_eq!(delivery.record, cached);
        let [ours, theirs] = [&delivery.record, &cached]
            .map(|one| [one.key.as_ptr(), one.payload.as_ptr(), one.headers.get("name").unwrap().as_ptr()]);
        ours.iter().any(|address| theirs.contains(address))
    });
    assert_eq!(Vec::from_iter(shares_memory), [false, false, true]);
}

/// Opens a partition that has a message.
async fn open(bed: &Bed, partition: u32) {
    let first = bed.consume(pinned(partition, BOUND)).await.unwrap();
    bed.settle(&first[0], Settle::Undelivered).await.unwrap();
}

/// Returns a topic whose three partitions are open, and have 20 messages of 4 bytes each.
async fn backlog(ordered: bool) -> Bed {
    let mut bed = Bed::open(&SimDisk::new(seed()));
    bed.topic.ordered = ordered;
    for partition in 0..3 {
        bed.put(partition, &["aaaa"; 20]);
        open(&bed, partition).await;
    }
    bed
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_takes_runs_in_turn_unless_the_topic_is_ordered() {
    for (ordered, shares) in [(false, [[6, 3, 3], [3, 6, 3], [3, 3, 6]]), (true, [[4; 3]; 3])] {
        let bed = backlog(ordered).await;
        for share in shares {
            let leased = bed.consume(Consume { max: 12, ..wait(BOUND) }).await.unwrap();
            assert!(leased.is_sorted_by_key(|one| (one.partition, one.record.offset)));
            assert_eq!([0, 1, 2].map(|n| leased.iter().filter(|one| one.partition.0 == n).count()), share);
        }
        assert_eq!(bed.consume(Consume { max: 25, ..wait(BOUND) }).await.unwrap().len(), 24);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_of_bytes_starves_no_partition() {
    // With the larger limit all 240 bytes fit, but their JSON may not.
    for (max_bytes, count) in [(8, 2), (6 * 240, 60)] {
        let (bed, mut was_first) = (backlog(false).await, [false; 3]);
        for _ in 0..100 {
            let leased = bed.consume(Consume { max: 100, max_bytes, ..wait(BOUND) }).await.unwrap();
            assert_eq!((leased.len(), leased[0].record.offset.get()), (count, 0));
            was_first[leased[0].partition.0 as usize] = true;
            for delivery in &leased {
                bed.settle(delivery, Settle::Undelivered).await.unwrap();
            }
        }
        assert_eq!(was_first, [true; 3]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_message_has_the_same_chance_as_a_backlog_that_fills_the_batch() {
    let (bed, mut served) = (Bed::open(&SimDisk::new(seed())), 0);
    bed.put(0, &["a"; 99]);
    bed.put(1, &["b"]);
    open(&bed, 0).await;
    open(&bed, 1).await;
    for _ in 0..200 {
        let leased = bed.consume(Consume { max: 100, max_bytes: 1, ..wait(BOUND) }).await.unwrap();
        served += usize::from(texts(&leased) == ["b"]);
        bed.settle(&leased[0], Settle::Undelivered).await.unwrap();
    }
    assert!((40..160).contains(&served), "{served} of 200");
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_of_keys_starve_no_partition() {
    let (bed, mut was_served) = (backlog(true).await, [false; 3]);
    for _ in 0..100 {
        let request = Consume { max: 3, ..wait(BOUND) };
        for delivery in bed.queues.consume_runs(&bed.topic, request, Runs::default()).await.unwrap() {
            was_served[delivery.partition.0 as usize] = true;
            bed.settle(&delivery, Settle::Undelivered).await.unwrap();
        }
    }
    assert_eq!(was_served, [true; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_cannot_be_read_keeps_no_other_out_of_a_batch() {
    let bed = backlog(false).await;
    // The other two are served from the cache.
    for partition in [0, 2] {
        bed.log(partition).read_batch(0u32.into(), 20, usize::MAX).unwrap();
    }
    bed.log(1).uncache(0u32.into()..20u32.into());
    bed.disk.inject(Fault::fail(CallKind::Read, Failure::Io).named("*.log").onwards());
    for _ in 0..20 {
        let leased = bed.consume(Consume { max: 100, ..wait(BOUND) }).await.unwrap();
        assert_eq!(leased.len(), 40);
        for delivery in &leased {
            bed.settle(delivery, Settle::Undelivered).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_messages_are_picked_a_few_at_a_time() {
    let bed = Bed::open(&SimDisk::new(seed()));
    bed.put(0, &[&*"x".repeat(1 << 20); 6]);
    for offsets in [0..4u32, 4..6, 6..6] {
        let picked = bed.queues.pick(&bed.topic, PartitionId(0), offsets.start.into(), 100).await.unwrap();
        let picked: Vec<_> = picked.iter().map(|one| one.record.offset.get()).collect();
        assert_eq!(picked, Vec::from_iter(offsets.map(u64::from)));
    }
}
