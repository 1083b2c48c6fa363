//! A start moves the messages that wait in the produce log of an earlier release. The logs are built by hand.

use std::{
    cell::Cell,
    path::{Path, PathBuf},
    sync::Arc,
};

use futures_util::{StreamExt, stream};
use narad_core::{
    disk::Disk,
    format::Batch,
    identity::Incarnation,
    internal::testkit::{CallKind, Failure, Fault},
    log::{Log, LogOptions},
    testkit::{ManualClock, SimDisk, Survival},
};
use narad_server::broker::{Broker, Topic, default_plugins};
use serde_json::json;

use crate::broker::simulated::{PATIENCE, SECOND, Simulated, message, runtime, text, to, until};

const PRODUCE_LOG: &str = "/data/ingress/produce";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// A record of a produce log, or of its parked messages.
#[derive(Clone)]
struct Logged {
    key: Vec<u8>,
    payload: Vec<u8>,
}

/// A message for the first partition of a topic.
fn logged(topic: &Topic, payload: &str) -> Logged {
    let name = topic.name.as_bytes();
    let id = topic.id.to_string();
    let key = [&[1][..], id.as_bytes(), &[0; 4], &(name.len() as u16).to_be_bytes(), name].concat();
    Logged { key, payload: payload.into() }
}

/// A message in the form of an encrypted one. It claims to need the codec of this number, and 0 is `none`.
fn detached(topic: &Topic, codec: u8, payload: &str) -> Logged {
    let record = Batch::of(b"", payload.as_bytes());
    let record = record.as_bytes();
    let mut logged = logged(topic, "");
    logged.key[0] = 3;
    logged.payload = [&[codec][..], &(record.len() as u32).to_be_bytes(), record].concat();
    logged
}

fn copy(offset: u64, of: &Logged) -> Logged {
    Logged { key: [&offset.to_be_bytes()[..], &of.key].concat(), payload: of.payload.clone() }
}

fn release(offset: u64) -> Logged {
    Logged { key: Vec::new(), payload: offset.to_be_bytes().into() }
}

/// A commit note: the message at the offset `from` of the produce log goes to the offset `at` of the partition.
fn note(topic: &Topic, partition: u32, at: u64, from: u64) -> String {
    format!("{}\n", json!([&*topic.name, topic.id.get(), partition, at, [[from, 1]]]))
}

/// The data directory of an earlier release.
struct Old {
    disk: SimDisk,
    clock: ManualClock,
}

impl Old {
    /// Stops the broker, and replaces its journal by a produce log.
    async fn of(narad: Simulated, records: &[Logged], checkpoint: u64) -> Self {
        let (disk, clock) = narad.stop().await;
        let journal = disk.paths().into_iter().filter(|path| path.starts_with("/data/journal"));
        for file in journal.chain([PathBuf::from(PRODUCE_LOG)]) {
            disk.remove_file(&file).unwrap();
        }
        disk.remove_dir(Path::new("/data/journal")).unwrap();
        let old = Self { disk, clock };
        old.write_log(PRODUCE_LOG, records);
        old.plant("checkpoint", checkpoint.to_be_bytes());
        old.plant("committed-boot", "first");
        old.disk.plant(BOOT_ID, "first\n");
        old.disk.power_loss_keeping(Survival::Everything);
        old
    }

    fn write_log(&self, dir: &str, records: &[Logged]) {
        let log = self.open_log(dir).unwrap();
        for record in records {
            log.commit(Batch::of(&record.key, &record.payload)).unwrap();
        }
        log.close().unwrap();
    }

    /// Opens a log as each release opens its produce log.
    fn open_log(&self, dir: &str) -> narad_core::Result<Log> {
        let mut options = LogOptions::new("ingress", Arc::new(narad_codecs::None));
        options.lock_dir = false;
        options.prepare_segments = false;
        Log::open(&runtime(&self.disk, &self.clock), Path::new(dir), options)
    }

    fn plant(&self, name: &str, bytes: impl Into<Vec<u8>>) {
        self.disk.plant(Path::new(PRODUCE_LOG).join(name), bytes);
    }

    fn fork(&self) -> Self {
        Self { disk: self.disk.fork(), clock: self.clock.clone() }
    }

    async fn start(&self) -> Simulated {
        Simulated::start_on(self.disk.clone(), self.clock.clone()).await
    }

    /// Returns true if only the fence is left of the produce logs.
    fn is_moved(&self) -> bool {
        let is_old = |path: &PathBuf| path.to_string_lossy().starts_with("/data/ingress");
        self.disk.paths().into_iter().filter(is_old).eq([PathBuf::from(PRODUCE_LOG)])
    }
}

/// Returns all payloads of a topic, partition by partition.
async fn payloads(narad: &Simulated, topic: &str) -> Vec<String> {
    let mut all = Vec::new();
    while (all.len() as u64) < narad.end(topic).await {
        let taken = narad.take_within(topic, "", 10 * SECOND).await;
        assert!(!taken.is_empty(), "{topic} has more than {} messages", all.len());
        all.extend(taken);
    }
    all.sort_by_key(|one| (one.partition, one.record.offset));
    all.iter().map(text).collect()
}

/// What waits for `orders` in [`with_everything`], after what it has.
const ORDERS: [&str; 7] = ["before", "released", "noted", "parked", "stale", "encrypted", "plain"];

/// Returns a directory in which `orders` and `other` have messages of each kind.
async fn with_everything() -> Old {
    let narad = Simulated::start().await;
    let orders = narad.create("orders", json!({})).await;
    let other = narad.create("other", json!({})).await;
    let mut deleted = orders.clone();
    deleted.id = Incarnation::new(7);
    for payload in &ORDERS[..3] {
        narad.put("orders", message(payload)).await;
    }
    let records = [
        logged(&orders, "before"),
        logged(&orders, "released"),
        logged(&orders, "parked"),
        // The checkpoint is here.
        logged(&orders, "noted"),
        logged(&other, "other-1"),
        logged(&orders, "stale"),
        logged(&deleted, "of a deleted topic"),
        detached(&orders, 0, "encrypted"),
        logged(&other, "other-2"),
        logged(&orders, "plain"),
    ];
    let old = Old::of(narad, &records, 3).await;
    let parked = [copy(1, &records[1]), copy(2, &records[2]), copy(4, &records[4]), release(1)];
    old.write_log("/data/ingress/produce/parked", &parked);
    // The second note is of a commit that the partition never got. Its offset goes to the parked message.
    old.plant("committed-0", note(&orders, 0, 2, 3) + &note(&orders, 0, 3, 5));
    old
}

/// Waits without taking the processor and the disk from the broker.
async fn poll(is_so: impl Fn() -> bool) {
    let wait = async {
        while !is_so() {
            tokio::time::sleep(SECOND / 500).await;
        }
    };
    tokio::time::timeout(PATIENCE, wait).await.expect("what is waited for does not come");
}

/// Starts a broker, produces `new`, and waits until the produce log is deleted. It never closes the broker.
async fn start_and_produce(old: &Old, is_accepted: &Cell<bool>) {
    let settings = &test_support::http_support::config(Path::new("/data"));
    let opened = Broker::open(runtime(&old.disk, &old.clock), default_plugins().unwrap(), settings).await;
    let Ok(broker) = opened else { return };
    let session = crate::broker::session(&broker);
    is_accepted.set(session.producer("orders").unwrap().produce(message("new")).await.is_ok());
    poll(|| old.is_moved()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_49_each_message_comes_once_and_in_order_wherever_the_power_goes() {
    let original = with_everything().await;
    let whole = original.fork();
    let is_accepted = Cell::new(false);
    start_and_produce(&whole, &is_accepted).await;
    assert!(is_accepted.get());
    let calls = whole.disk.calls();
    // A power loss keeps any part of what is not synced. So a cut before a sync stands for those before its writes too.
    let kinds = [CallKind::SyncData, CallKind::SyncDir, CallKind::Rename, CallKind::Remove];
    let steps: Vec<u64> =
        (1u64..).zip(&calls).filter(|(_, call)| kinds.contains(&call.kind)).map(|(step, _)| step).collect();
    let original = &original;

    let cut_at = |step: u64| async move {
        let old = original.fork();
        let cut = old.disk.inject(Fault::fail_all(Failure::Io).at(step).onwards());
        let is_accepted = Cell::new(false);
        tokio::select! {
            () = start_and_produce(&old, &is_accepted) => {}
            () = poll(|| old.disk.fired(cut) > 0) => {}
        }
        old.disk.power_loss();
        old.disk.clear_faults();
        let narad = old.start().await;
        narad.put("orders", message("last")).await;
        poll(|| old.is_moved()).await;

        let orders = payloads(&narad, "orders").await;
        let has_new = is_accepted.get() || orders.iter().any(|payload| payload == "new");
        let wanted: Vec<_> = ORDERS.into_iter().chain(has_new.then_some("new")).chain(["last"]).collect();
        assert_eq!(orders, wanted, "step {step}");
        assert_eq!(payloads(&narad, "other").await, ["other-1", "other-2"], "step {step}");
        narad.stop().await;
    };
    stream::iter(steps).for_each_concurrent(4, cut_at).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_49_the_notes_of_another_boot_do_not_count() {
    let old = with_everything().await;
    old.disk.plant(BOOT_ID, "second\n");

    let narad = old.start().await;

    until(async || old.is_moved()).await;
    assert_eq!(payloads(&narad, "orders").await[3..], ["parked", "noted", "stale", "encrypted", "plain"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_49_a_partition_that_cannot_open_keeps_its_messages_and_their_notes_beyond_a_reboot() {
    let old = with_everything().await;
    old.disk.inject(Fault::fail(CallKind::Open, Failure::Io).named("orders/p00000/*.log").onwards());
    let narad = old.start().await;
    narad.session.producer("other").unwrap().produce(message("new")).await.unwrap();
    narad.stop().await;
    assert!(!old.is_moved());

    old.disk.clear_faults();
    old.disk.plant(BOOT_ID, "second\n");
    let narad = old.start().await;

    until(async || old.is_moved()).await;
    assert_eq!(payloads(&narad, "orders").await, ORDERS);
    assert_eq!(payloads(&narad, "other").await, ["other-1", "other-2", "new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_49_an_unusable_checkpoint_loses_no_message() {
    for checkpoint in [&b"torn"[..], &9u64.to_be_bytes()] {
        let narad = Simulated::start().await;
        let orders = narad.create("orders", json!({})).await;
        let old = Old::of(narad, &[logged(&orders, "one"), logged(&orders, "two")], 0).await;
        old.plant("checkpoint", checkpoint);

        let narad = old.start().await;

        until(async || old.is_moved()).await;
        assert_eq!(payloads(&narad, "orders").await, ["one", "two"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_49_a_message_that_went_to_another_partition_does_not_come_again() {
    let narad = Simulated::start().await;
    let orders = narad.create("orders", json!({ "partitions": 2 })).await;
    narad.put("orders", to(1, "rerouted")).await;
    let old = Old::of(narad, &[logged(&orders, "rerouted"), logged(&orders, "waits")], 0).await;
    old.plant("committed-1", note(&orders, 1, 0, 0));

    let narad = old.start().await;

    until(async || old.is_moved()).await;
    assert_eq!(payloads(&narad, "orders").await, ["waits", "rerouted"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_49_the_messages_of_one_produce_log_confirm_no_note_of_another() {
    let narad = Simulated::start().await;
    let orders = narad.create("orders", json!({})).await;
    let old = Old::of(narad, &[logged(&orders, "main")], 0).await;
    old.write_log("/data/ingress-local", &[logged(&orders, "local")]);
    old.disk.plant("/data/ingress-local/committed-boot", "first");
    old.disk.plant("/data/ingress-local/committed-0", note(&orders, 0, 0, 0));

    let narad = old.start().await;

    until(async || old.is_moved()).await;
    assert_eq!(payloads(&narad, "orders").await, ["main", "local"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_49_a_damaged_message_is_skipped_and_one_without_its_codec_waits() {
    let narad = Simulated::start().await;
    let orders = narad.create("orders", json!({})).await;
    let damaged = Logged { payload: vec![0], ..detached(&orders, 0, "") };
    let records = [
        logged(&orders, "one"),
        damaged,
        logged(&orders, "two"),
        detached(&orders, 5, "x"),
        logged(&orders, "behind"),
    ];
    let old = Old::of(narad, &records, 0).await;

    for _start in 0..2 {
        let narad = old.start().await;

        let producer = narad.session.producer("orders").unwrap();
        assert!(producer.produce(message("new")).await.is_err());
        assert_eq!(narad.end("orders").await, 2);
        narad.stop().await;
        assert!(!old.is_moved());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_50_an_earlier_release_cannot_open_its_produce_log_beside_a_journal() {
    let upgraded = with_everything().await;
    upgraded.open_log(PRODUCE_LOG).unwrap().close().unwrap();

    for narad in [upgraded.start().await, Simulated::start().await] {
        let (disk, clock) = narad.stop().await;
        disk.power_loss_keeping(Survival::Nothing);

        assert!(disk.contents(PRODUCE_LOG).is_some(), "it is a plain file");
        assert!(Old { disk, clock }.open_log(PRODUCE_LOG).is_err());
    }
}
