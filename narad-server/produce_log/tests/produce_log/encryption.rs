//! Tests encrypted topics: the produce log holds none of their plaintext, and their messages wait if a key is missing.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use bytes::Bytes;
use narad_core::{
    format::CodecNumber,
    internal::testkit::seed,
    plugin::{Codec, FrameContext, MissingResource, PluginError},
    store::TopicSpec,
    testkit::SimDisk,
};
use narad_produce_log::Staged;

use crate::support::{BOUND, Fake, ID, message, open, open_with, quick, runtime, texts, until};

/// "Encrypts" with a one-byte key.
#[derive(Debug)]
struct Masked {
    key: u8,
    /// How often a frame needed another key.
    lacked: AtomicU32,
}

impl Codec for Masked {
    fn number(&self) -> CodecNumber {
        CodecNumber::new(5000).unwrap()
    }

    fn name(&self) -> &str {
        "masked"
    }

    fn encrypts(&self) -> bool {
        true
    }

    fn encode(&self, _: &FrameContext<'_>, raw: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        out.push(self.key);
        out.extend(raw.iter().map(|byte| byte ^ self.key));
        Ok(())
    }

    fn decode(&self, _: &FrameContext<'_>, stored: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        let (&key, masked) = stored.split_first().ok_or("too short")?;
        if key != self.key {
            self.lacked.fetch_add(1, Ordering::SeqCst);
            return Err(MissingResource::new(format!("key {key} is missing")).into());
        }
        out.extend(masked.iter().map(|byte| byte ^ key));
        if out.ends_with(b"damaged") { Err("damaged".into()) } else { Ok(()) }
    }
}

fn masked(key: u8) -> Arc<Masked> {
    Arc::new(Masked { key, lacked: AtomicU32::new(0) })
}

fn orders(codec: Arc<dyn Codec>) -> Arc<TopicSpec> {
    Arc::new(TopicSpec::new("orders", ID, 3, codec))
}

fn encrypted(topic: &Arc<TopicSpec>, partition: u32, payload: &str) -> Staged {
    let key = Bytes::from_static(b"customer-17");
    Staged { encrypt_for: Some(Arc::clone(topic)), key, ..message(partition, payload) }
}

fn is_on(disk: &SimDisk, text: &[u8]) -> bool {
    let files = disk.paths().into_iter().filter_map(|path| disk.contents(path));
    files.into_iter().any(|bytes| bytes.windows(text.len()).any(|window| window == text))
}

#[tokio::test(flavor = "multi_thread")]
async fn sh_12_neither_key_nor_payload_is_in_the_produce_log_in_clear() {
    let disk = SimDisk::new(seed());
    let (produce_log, fake) = open(&disk, quick()).await;
    let topic = orders(masked(1));
    fake.set_topic(&topic);
    // The partitions of this test do not encrypt, so the message must not get there yet.
    fake.set_unavailable(0, true);

    let pinned = Staged { pinned: true, ..encrypted(&topic, 0, "second secret") };
    produce_log.produce(vec![encrypted(&topic, 0, "first secret"), pinned]).await.unwrap();

    assert!(is_on(&disk, b"orders"), "the destination is in clear");
    assert!(!is_on(&disk, b"secret") && !is_on(&disk, b"customer"));
    fake.set_unavailable(0, false);
    let records = fake.wait_for("orders", ID, 0, 2).await;
    assert_eq!(texts(&records), ["first secret", "second secret"]);
    assert!(records.iter().all(|record| record.key == "customer-17"));
    produce_log.close(BOUND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_under_a_missing_key_wait_and_hold_up_no_other_partition() {
    let disk = SimDisk::new(seed());
    let (produce_log, fake) = open(&disk, quick()).await;
    fake.set_unavailable(0, true);
    produce_log.produce(vec![encrypted(&orders(masked(1)), 0, "old")]).await.unwrap();
    produce_log.close(BOUND).await;

    let (produce_log, fake) = open(&disk, quick()).await;
    fake.set_count(3);
    let codec = masked(2);
    let topic = orders(codec.clone());
    fake.set_topic(&topic);
    produce_log.produce(vec![encrypted(&topic, 0, "new"), encrypted(&topic, 1, "other")]).await.unwrap();
    assert_eq!(texts(&fake.wait_for("orders", ID, 1, 1).await), ["other"]);
    // Long enough for messages to go to another partition if theirs were failing.
    until("more tries", || codec.lacked.load(Ordering::SeqCst) > 10).await;

    let failing = produce_log.failing();
    assert!(matches!(&*failing, [only] if only.partition.0 == 0), "{failing:?}");
    assert!(failing[0].error.to_string().contains("key 1 is missing"), "{failing:?}");
    assert_eq!(produce_log.backlog(), 2);
    assert!(fake.payloads("orders", ID, 0).is_empty() && fake.payloads("orders", ID, 2).is_empty());

    fake.set_topic(&orders(masked(1)));
    assert_eq!(texts(&fake.wait_for("orders", ID, 0, 1).await), ["old"], "the other key is missing now");
    fake.set_topic(&topic);
    assert_eq!(texts(&fake.wait_for("orders", ID, 0, 2).await), ["old", "new"]);
    until("an empty backlog", || produce_log.backlog() == 0).await;
    produce_log.close(BOUND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_messages_go_to_another_partition_if_theirs_fails_and_damaged_ones_are_given_up() {
    let (produce_log, fake) = open(&SimDisk::new(seed()), quick()).await;
    let topic = orders(masked(1));
    fake.set_topic(&topic);
    fake.set_count(3);
    fake.set_unavailable(0, true);

    let messages = ["a", "damaged", "b"].map(|payload| encrypted(&topic, 0, payload));
    produce_log.produce(messages.into()).await.unwrap();

    assert_eq!(texts(&fake.wait_for("orders", ID, 1, 2).await), ["a", "b"]);
    until("an empty backlog", || produce_log.backlog() == 0).await;
    produce_log.close(BOUND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_are_decoded_after_a_start_are_committed_a_few_at_a_time() {
    let (disk, mut options) = (SimDisk::new(seed()), quick());
    options.batch_bytes = 100_000;
    let (produce_log, fake) = open(&disk, options.clone()).await;
    let (topic, long) = (orders(Arc::new(narad_codecs::Zstd::default())), "0".repeat(60_000));
    fake.set_topic(&topic);
    fake.set_unavailable(0, true);
    produce_log.produce((0..10).map(|_| encrypted(&topic, 0, &long)).collect()).await.unwrap();
    produce_log.close(BOUND).await;

    let runtime = runtime(&disk);
    let fake = Fake::new(&runtime);
    fake.set_topic(&topic);
    open_with(&runtime, &fake, options).await.close(BOUND).await;

    assert_eq!((fake.payloads("orders", ID, 0).len(), fake.lookups(0)), (10, 5));
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_grow_when_they_are_decoded_are_committed_a_few_at_a_time() {
    let mut options = quick();
    options.batch_bytes = 100_000;
    let (produce_log, fake) = open(&SimDisk::new(seed()), options).await;
    let topic = orders(Arc::new(narad_codecs::Zstd::default()));
    fake.set_topic(&topic);

    let long = "0".repeat(60_000);
    produce_log.produce((0..10).map(|_| encrypted(&topic, 0, &long)).collect()).await.unwrap();

    assert_eq!(fake.wait_for("orders", ID, 0, 10).await.len(), 10);
    assert!(fake.lookups(0) >= 5, "{} commits", fake.lookups(0));
    produce_log.close(BOUND).await;
}
