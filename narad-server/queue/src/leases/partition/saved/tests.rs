use std::{collections::BTreeSet, time::Duration};

use proptest::{collection::vec, prelude::*};

use super::*;

const NOW: Duration = Duration::from_secs(1);
const IN_FLIGHT: u32 = 1000;
/// Generated offsets are near the log's range, and occasionally extreme.
const END: u64 = 40;

fn offset() -> impl Strategy<Value = u64> {
    prop_oneof![20 => 0..END + 5, 1 => Just(u64::MAX), 1 => Just(i64::MAX as u64)]
}

fn saved() -> impl Strategy<Value = SavedQueue> {
    let runs = || vec((offset(), offset()), 0..4);
    let reason = vec((offset(), Just(Arc::from("why"))), 0..3);
    (
        offset(),
        runs(),
        runs(),
        vec((offset(), 0..5u32), 0..4),
        vec((offset(), 0..9i64), 0..4),
        vec((offset(), 0..2u64), 0..6),
        reason,
    )
        .prop_map(|(base, settled, aside, deliveries, until, keys, dead)| SavedQueue {
            base,
            settled,
            aside: aside.into_iter().map(|(start, end)| Part::Run(start, end)).collect(),
            deliveries,
            until,
            keys,
            dead,
            ..SavedQueue::default()
        })
}

/// Restores a queue of two messages.
fn restored(saved: SavedQueue) -> PartitionQueue {
    PartitionQueue::restore(&saved, &ConsumerPosition::default(), Offset::ZERO, 2u32.into()).0
}

#[test]
fn a_follower_that_is_not_aside_is_leased_once() {
    let mut queue = restored(SavedQueue { keys: vec![(0, 7), (1, 7)], ..SavedQueue::default() });
    let first = queue.take(NOW, 2u32.into(), IN_FLIGHT, 0).unwrap();

    queue.ack(first, 0, NOW).unwrap();

    assert_eq!([1, 2].map(|nonce| queue.take(NOW, 2u32.into(), IN_FLIGHT, nonce)), [Some(1u32.into()), None]);
}

#[test]
fn cp_42_a_gap_of_any_length_is_one_step_also_after_a_restart() {
    let behind = Offset::new(5_000_000_000).unwrap();
    let end = behind.saturating_add(1);
    let mut queue = PartitionQueue::from_start(Offset::ZERO);
    queue.take(NOW, end, IN_FLIGHT, 0).unwrap();

    queue.skip(1u32.into()..behind, NOW);
    let saved = queue.save(false, Now::at(0)).unwrap();
    let (mut again, _) = PartitionQueue::restore(&saved, &queue.position(), Offset::ZERO, end);

    assert_eq!(
        [1, 2].map(|nonce| again.take(NOW, end, IN_FLIGHT, nonce)),
        [Some(Offset::ZERO), Some(behind)]
    );
}

#[test]
fn stored_details_of_a_release_are_read_and_later_records_change_replace_or_delete_a_group() {
    let stored = concat!(
        r#"{"0":{"base":1,"settled":[[2,9]],"uncounted":[[2,5]]},"1":{"base":4},"2":{"base":5},"3":{"base":6}}"#,
        r#"{"0":{"base":1,"settled":[[9,11]],"changed":[[9,11]]},"1":{"base":2},"2":null}"#,
    );

    let groups = super::super::decode(stored.as_bytes()).unwrap();

    let first = SavedQueue { base: 1, settled: vec![(2, 11)], ..SavedQueue::default() };
    let from = |base| SavedQueue { base, ..SavedQueue::default() };
    assert_eq!(groups, BTreeMap::from([(0, first), (1, from(2)), (3, from(6))]));
}

#[test]
fn a_whole_run_on_its_last_delivery_is_dead() {
    let (keys, deliveries, aside) = (vec![(0, 7), (1, 7)], vec![(0, 1), (1, 1)], vec![Part::Run(1, 2)]);
    let mut queue = restored(SavedQueue { keys, deliveries, aside, ..SavedQueue::default() });

    queue.set_limit(true, 1);

    assert_eq!(std::iter::from_fn(|| queue.take_dead()).count(), 2);
}

#[test]
fn an_old_receipt_renews_a_message_that_was_parked() {
    let mut queue = restored(SavedQueue { aside: vec![Part::Run(0, 1)], ..SavedQueue::default() });

    queue.renew_offset(Offset::ZERO, 7, NOW, NOW).unwrap();

    assert_eq!(queue.take(NOW, 2u32.into(), IN_FLIGHT, 0), Some(1u32.into()));
}

proptest! {
    /// A buggy program may have saved any state. The worst allowed outcome is that messages are redelivered.
    #[test]
    fn any_saved_state_gives_a_queue_that_works(saved in saved(), frontier in 0..END + 5, oldest in 0..END) {
        let (at, end) = (|value| Offset::new(value).unwrap(), Offset::new(END).unwrap());
        let position = ConsumerPosition { frontier: Some(at(frontier)), acked: vec![at(frontier + 2)] };
        let (mut queue, _) = PartitionQueue::restore(&saved, &position, at(oldest), end);

        let stored = queue.save(false, Now::at(0)).unwrap_or_else(|| SavedQueue::from_start(queue.base));
        let (again, _) = PartitionQueue::restore(&stored, &queue.position(), at(oldest), end);
        prop_assert_eq!(again.frontier(), queue.frontier());

        let mut taken = BTreeSet::new();
        for nonce in 0..2 * END {
            queue.recall(Now::at(i64::MAX));
            while let Some((offset, ..)) = queue.take_dead() {
                queue.moved(offset);
            }
            let Some(offset) = queue.take(NOW, end, IN_FLIGHT, nonce) else { continue };
            prop_assert!((at(oldest)..end).contains(&offset), "{offset}");
            prop_assert!(taken.insert(offset), "{offset} twice");
            queue.ack(offset, nonce, NOW).unwrap();
        }
        prop_assert!(queue.take(NOW, end, IN_FLIGHT, 0).is_none(), "everything was taken");
        prop_assert_eq!(queue.frontier().map(Offset::get), Some(END - 1));
    }
}
