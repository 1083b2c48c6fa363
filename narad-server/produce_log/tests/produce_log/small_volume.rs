//! Finished messages do not fill a disk that is smaller than a segment.

use narad_core::{internal::testkit::seed, testkit::SimDisk};
use narad_produce_log::{ProduceLog, ProduceLogError};

use crate::support::{BOUND, ID, message, open, produce_log_bytes, quick, until};

const MIB: u64 = 1 << 20;

/// Produces messages of 256 KiB, and waits for each to leave its lane.
async fn pass_through(produce_log: &ProduceLog, bytes: u64) {
    for _ in 0..bytes >> 18 {
        produce_log.produce(vec![message(0, "x".repeat(1 << 18))]).await.unwrap();
        until("the dispatch", || produce_log.backlog() == 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn more_messages_pass_through_a_small_volume_than_it_holds() {
    let disk = SimDisk::new(seed());
    disk.set_capacity(Some(8 * MIB));
    let (produce_log, fake) = open(&disk, quick()).await;
    fake.set_gone(ID);

    for _ in 0..6 {
        pass_through(&produce_log, 2 * MIB).await;
        until("the deletion", || produce_log_bytes(&disk) <= 2 * MIB).await;
    }

    produce_log.close(BOUND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn finished_messages_make_room_when_the_disk_fills_up_later() {
    for restarts in [false, true] {
        let disk = SimDisk::new(seed());
        let (mut produce_log, fake) = open(&disk, quick()).await;
        fake.set_gone(ID);
        pass_through(&produce_log, 4 * MIB).await;
        assert!(produce_log.sync_checkpoint().await.unwrap());
        assert!(produce_log_bytes(&disk) >= 4 * MIB);
        let large = || vec![message(0, "x".repeat(3 << 19))];

        if restarts {
            produce_log.close(BOUND).await;
            disk.set_capacity(Some(disk.used_bytes()));
            produce_log = open(&disk, quick()).await.0;
        } else {
            disk.set_capacity(Some(disk.used_bytes()));
            // A sync of the checkpoint may have made room already.
            assert!(matches!(produce_log.produce(large()).await, Ok(()) | Err(ProduceLogError::DiskFull(_))));
        }

        until("the deletion", || disk.used_bytes() < 2 * MIB).await;
        produce_log.produce(vec![message(0, "fits")]).await.unwrap();
        produce_log.close(BOUND).await;
    }
}
