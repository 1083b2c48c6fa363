//! A topic that is restored with its id gets nothing of the deleted one's state.

use std::{sync::Arc, time::Duration};

use narad_core::{
    disk::Disk,
    identity::PartitionId,
    internal::testkit::{CallKind, Fault, Gate, seed},
    testkit::SimDisk,
};
use narad_queue::leases::Group;

use crate::support::{Bed, ID};

/// Returns a deleted topic whose files are still there. They say that its group has acked the message "a".
async fn deleted() -> Bed {
    let group = Group { id: 1, ..Group::default() };
    let mut bed = Bed::open(&SimDisk::new(seed()));
    bed.topic.group = group.clone();
    bed.put(0, &["a"]);
    bed.ack(&bed.next().await).await;
    let mut bed = bed.restart();
    bed.topic.group = group;
    bed.queues.forget(ID);
    bed
}

/// Goes back to the files from before the ack.
fn restore(bed: &Bed) {
    for path in bed.disk.paths().iter().filter(|path| path.to_string_lossy().contains("consumer.details")) {
        bed.disk.remove_file(path).unwrap();
    }
    bed.queues.restore(ID);
}

#[tokio::test(flavor = "multi_thread")]
async fn acks_that_a_late_sweep_has_read_skip_no_restored_message() {
    let bed = deleted().await;
    bed.queues.load(&bed.topic.spec, PartitionId(0)).unwrap();

    restore(&bed);

    assert_eq!(bed.now().await.as_deref(), Some("a"));
}

#[tokio::test(flavor = "multi_thread")]
async fn acks_whose_read_outlasts_the_restore_skip_no_restored_message() {
    let bed = deleted().await;
    let gate = Gate::new();
    let fault = bed.disk.inject(Fault::hold(CallKind::Read, &gate).named("consumer.details-*"));
    let (queues, spec) = (Arc::clone(&bed.queues), Arc::clone(&bed.topic.spec));
    let load = tokio::task::spawn_blocking(move || queues.load(&spec, PartitionId(0)));
    while bed.disk.fired(fault) == 0 {
        assert!(!load.is_finished(), "it reads the details");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }

    restore(&bed);
    gate.open();
    load.await.unwrap().unwrap();

    assert_eq!(bed.now().await.as_deref(), Some("a"));
}
