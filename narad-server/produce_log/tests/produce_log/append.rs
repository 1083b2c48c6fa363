//! `append`: a batch goes whole to one partition, behind what was acknowledged, and its caller learns the offsets.

use std::time::Duration;

use narad_core::{
    internal::testkit::{CallKind, Failure, Fault, Gate, seed},
    testkit::{SimDisk, Survival},
};
use narad_produce_log::ProduceLogError;

use crate::support::{BOUND, ID, SEGMENT, message, open, produce_log_writes, quick, until};

#[tokio::test(flavor = "multi_thread")]
async fn it_returns_the_first_offset_of_durable_messages() {
    let disk = SimDisk::new(seed());
    let (produce_log, _fake) = open(&disk, quick()).await;

    let first = produce_log.append(vec![message(0, "a"), message(0, "b")]).await.unwrap();
    let second = produce_log.append(vec![message(0, "c")]).await.unwrap();

    assert_eq!((first.get(), second.get(), produce_log_writes(&disk)), (0, 2, 0));
    let after = disk.fork();
    after.power_loss_keeping(Survival::Nothing);
    assert_eq!(open(&after, quick()).await.1.payloads("orders", ID, 0), ["a", "b", "c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn it_waits_for_the_messages_that_were_acknowledged_before_it() {
    let (disk, mut options) = (SimDisk::new(seed()), quick());
    (options.batch_records, options.produce_wait) = (1, BOUND);
    let (produce_log, fake) = open(&disk, options).await;
    let gate = Gate::new();
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named(SEGMENT).at(1));
    produce_log.produce(["a", "b", "c"].map(|text| message(0, text)).into()).await.unwrap();
    until("the held fsync", || gate.arrived() == 1).await;

    let (appended, ()) = tokio::join!(produce_log.append(vec![message(0, "d")]), async { gate.open() });

    assert_eq!(appended.unwrap().get(), 3);
    assert_eq!(fake.payloads("orders", ID, 0), ["a", "b", "c", "d"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn it_gives_up_behind_a_partition_that_hangs() {
    let (disk, mut options) = (SimDisk::new(seed()), quick());
    options.produce_wait = Duration::from_millis(30);
    let (produce_log, fake) = open(&disk, options).await;
    let gate = Gate::new();
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named(SEGMENT).at(1));
    produce_log.produce(vec![message(0, "hangs")]).await.unwrap();

    let appended = produce_log.append(vec![message(0, "refused")]).await;

    assert!(matches!(appended, Err(ProduceLogError::Full)), "{appended:?}");
    gate.open();
    produce_log.close(BOUND).await;
    assert_eq!(fake.payloads("orders", ID, 0), ["hangs"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_that_hangs_holds_up_no_producer() {
    let (disk, mut options) = (SimDisk::new(seed()), quick());
    options.pending_bytes = 100;
    let (produce_log, _fake) = open(&disk, options).await;
    let gate = Gate::new();
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named(SEGMENT).at(1));
    let produce = async {
        until("the held fsync", || gate.arrived() == 1).await;
        let produced = produce_log.produce(vec![message(1, "beside")]).await;
        gate.open();
        produced
    };

    let (appended, produced) = tokio::join!(produce_log.append(vec![message(0, "x".repeat(200))]), produce);

    appended.unwrap();
    produced.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn it_names_the_cause_and_goes_nowhere_else() {
    let disk = SimDisk::new(seed());
    let (produce_log, fake) = open(&disk, quick()).await;
    fake.set_count(2);
    let refusal = async |messages| produce_log.append(messages).await.unwrap_err().to_string();

    assert!(refusal(Vec::new()).await.contains("one partition"));
    assert!(refusal(vec![message(0, "a"), message(1, "b")]).await.contains("one partition"));
    _ = fake.log("orders", ID, 0);
    let full = disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).named(SEGMENT).onwards());
    assert!(refusal(vec![message(0, "c")]).await.contains("the disk is full"));
    disk.remove_fault(full);
    fake.set_gone(ID);
    assert!(refusal(vec![message(0, "d")]).await.contains("deleted"));

    produce_log.close(BOUND).await;
    assert!(fake.payloads("orders", ID, 0).is_empty() && fake.payloads("orders", ID, 1).is_empty());
}
