//! Transactions in a backup.

use std::{path::Path, sync::Arc, time::Duration};

use narad_broker::{
    Outcome,
    internal::{
        NewRestore,
        backup::{BackupDir, BackupState, Manifest, restore},
    },
};
use narad_core::{disk::Disk, internal::DiskExt};

use super::{PARTITION, committed, fill, run_of, start, value};
use crate::rig::{Bed, until};

async fn back_up(bed: &Bed, to: &str) {
    bed.session.begin_backup(to).await.unwrap();
    let state = || bed.session.backups().unwrap().remove(0).state;
    until(async || state() != BackupState::Running).await;
    assert!(matches!(state(), BackupState::Done { .. }), "{:?}", state());
}

/// Replaces the data directory by a backup of it.
async fn back_up_and_restore(bed: Bed, name: &str) -> Bed {
    back_up(&bed, name).await;
    let disk = bed.disk.clone();
    let backup = BackupDir { disk: Arc::new(disk.clone()), dir: name.into(), can_link: false };
    bed.restart_after(|| {
        let data = Path::new("/data");
        disk.rename(data, Path::new(&format!("{name}-replaced"))).unwrap();
        disk.create_dir_all_durable(data).unwrap();
        restore(&backup, &Manifest::read(&disk, &backup.dir).unwrap(), |_| true, &disk, data).unwrap();
    })
    .await
}

#[tokio::test]
async fn tx_42_a_whole_restore_keeps_the_transactions_and_counts() {
    let mut bed = start().await;
    fill(&bed).await;
    back_up(&bed, "/unused").await;
    assert_eq!(bed.session.restores().await.unwrap(), 0);

    for count in [1, 2] {
        bed = back_up_and_restore(bed, &format!("/backup-{count}")).await;
        assert_eq!(bed.session.restores().await.unwrap(), count);
    }

    assert_eq!(committed(&bed).await, ["committed", "plain"]);
    assert_eq!(bed.session.open_transactions_here().await.unwrap().len(), 1);
}

#[tokio::test]
async fn tx_42_a_topic_that_is_restored_alone_keeps_a_transaction_without_a_coordinator_open() {
    let bed = start().await;
    fill(&bed).await;
    back_up(&bed, "/backup").await;
    bed.session.delete_topic(&bed.session.topic("t").await.unwrap()).await.unwrap();

    for new_name in [None, Some("copy".to_owned())] {
        let new = NewRestore { from: "/backup".to_owned(), topic: "t".to_owned(), new_name };
        let id = bed.session.begin_restore(new).await.unwrap().id;
        let outcome = async || bed.session.restore_report(id.clone()).await.unwrap().outcome;
        until(async || {
            bed.clock.advance(Duration::from_millis(10));
            outcome().await.is_some()
        })
        .await;
        outcome().await.unwrap().unwrap();
    }
    assert_eq!(committed(&bed).await, ["committed", "plain"]);

    let ended = bed.session.decide_transaction("t", PARTITION, 6.into(), Outcome::Abort).await;

    assert_eq!(ended.unwrap(), ["copy/0", "t/0"]);
    for topic in ["t", "copy"] {
        let run = run_of(&bed.session, topic, false).await;
        assert_eq!(Vec::from_iter(run.records.iter().map(value)), ["committed", "plain", "waits"]);
        assert!(bed.session.topic(topic).await.unwrap().transactions_since_ms().is_some());
    }
}
