//! Settling and rejecting several leases at once.

use std::sync::Arc;

use async_trait::async_trait;
use narad_core::testkit::{CallKind, Failure, Fault, SimDisk, seed};
use narad_queue::leases::{DeadLetter, DeadLetters, QueueError, Receipt, Settle};
use parking_lot::Mutex;

use crate::support::{Bed, HOUR};

async fn lease(bed: &Bed, partition: u32, text: &str) -> Receipt {
    bed.put(partition, &[text]);
    bed.next().await.receipt
}

#[tokio::test]
async fn the_acks_of_a_batch_survive_a_restart_in_each_partition() {
    let bed = Bed::open(&SimDisk::new(seed()));
    let (first, second) = (lease(&bed, 0, "first").await, lease(&bed, 1, "second").await);
    let mut acked = Vec::new();

    let report = |outcome: Result<_, _>| acked.push(outcome.is_ok());
    bed.queues.settle_each(&bed.topic, &[first, first, second], Settle::Ack, report).unwrap();

    assert_eq!(acked, [true, false, true]);
    assert_eq!(bed.restart().now().await, None);
}

/// Notes the offsets of each batch, and refuses the offset 1.
#[derive(Debug, Default)]
struct Batches(Mutex<Vec<Vec<u64>>>);

#[async_trait]
impl DeadLetters for Batches {
    async fn copy(&self, _: DeadLetter) -> bool {
        false
    }

    async fn copy_each(&self, letters: Vec<DeadLetter>) -> Vec<bool> {
        let offsets = letters.iter().map(|letter| letter.record.offset.get());
        self.0.lock().push(offsets.clone().collect());
        offsets.map(|offset| offset != 1).collect()
    }
}

async fn with_batches() -> (Bed, Arc<Batches>) {
    let (mut bed, batches) = (Bed::open(&SimDisk::new(seed())), Arc::new(Batches::default()));
    bed.topic.has_dead_letter = true;
    bed.queues.set_dead_letters(Arc::<Batches>::clone(&batches));
    // No retry adds a batch.
    bed.queues.stop_dead_letters(HOUR).await;
    (bed, batches)
}

#[tokio::test]
async fn ms_32_a_reject_that_cannot_be_read_does_not_get_the_outcome_of_the_next() {
    let (bed, _) = with_batches().await;
    let receipts = [lease(&bed, 0, "unread").await, lease(&bed, 1, "moved").await];
    bed.log(0).uncache(0u32.into()..1u32.into());
    bed.disk.inject(Fault::fail(CallKind::Read, Failure::Io).named("*.log").at(1));

    let outcomes = bed.queues.reject_each(&bed.topic, &receipts, "why".into()).await.unwrap();

    assert!(matches!(outcomes[..], [Err(QueueError::NotMoved), Ok(())]), "{outcomes:?}");
    assert_eq!([bed.frontier(0), bed.frontier(1)], [None, Some(0)]);
}

#[tokio::test]
async fn ms_32_rejects_are_copied_in_batches_of_a_bounded_size_and_each_has_its_outcome() {
    let (bed, batches) = with_batches().await;
    let large = "x".repeat(2 << 20);
    let leases = [lease(&bed, 0, &large).await, lease(&bed, 0, &large).await, lease(&bed, 0, &large).await];

    let receipts = [2, 2, 1, 0].map(|index| leases[index]);
    let outcomes = bed.queues.reject_each(&bed.topic, &receipts, "why".into()).await.unwrap();

    assert!(
        matches!(outcomes[..], [Ok(()), Err(QueueError::Gone), Err(QueueError::NotMoved), Ok(())]),
        "{outcomes:?}"
    );
    assert_eq!(*batches.0.lock(), [vec![2, 1], vec![0]]);
    assert_eq!(bed.frontier(0), Some(0), "the refused message is not settled");
}
