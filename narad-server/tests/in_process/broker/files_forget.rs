//! A day after an erase, or the trim of a whole segment, no file and no object has the messages, even if nothing else happens.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use narad_bucket::{
    BucketDisk, Local, Options,
    testkit::{Faults, SimBucket},
};
use narad_core::{
    disk::Disk,
    internal::testkit::seed,
    runtime::{Runtime, RuntimeOptions},
    testkit::{ManualClock, SimDisk},
};
use narad_server::broker::{Broker, Message, PartitionId, TableChange, TopicEdit, default_plugins};
use object_store::ObjectStoreExt;
use serde_json::json;
use test_support::http_support::config;
use tokio::time::{advance, pause, resume, sleep};

use crate::broker::simulated::{HOUR, PATIENCE, Simulated, message};

const SECRET: &str = "the address of a customer";

fn has_secret(bytes: &[u8]) -> bool {
    String::from_utf8_lossy(bytes).contains(SECRET)
}

/// Returns the files and objects that have the secret.
async fn places(disk: &SimDisk, bucket: &SimBucket) -> Vec<String> {
    let files =
        disk.paths().into_iter().filter(|path| disk.contents(path).is_some_and(|bytes| has_secret(&bytes)));
    let mut places: Vec<String> = files.map(|path| path.display().to_string()).collect();
    for (name, _) in bucket.sizes() {
        if let Ok(object) = bucket.get(&name).await
            && has_secret(&object.bytes().await.unwrap())
        {
            places.push(name.to_string());
        }
    }
    places
}

/// Lets the timers of tokio fire early, until `holds` returns true. The broker's clock does not move.
async fn with_timers(what: &str, holds: impl AsyncFn() -> bool) {
    let began = Instant::now();
    while !holds().await {
        assert!(began.elapsed() < PATIENCE, "never: {what}");
        pause();
        advance(HOUR).await;
        resume();
        sleep(Duration::from_millis(10)).await;
    }
}

async fn start(disk: &SimDisk, bucket: Option<&SimBucket>, clock: &ManualClock) -> Simulated {
    let mut own: Arc<dyn Disk> = Arc::new(disk.process());
    if let Some(bucket) = bucket {
        let local = Local { disk: own, dir: "/data".into() };
        let mut options = Options::default();
        options.clock = Arc::new(clock.clone());
        own = Arc::new(
            BucketDisk::open(local, Arc::new(bucket.clone()), &"narad".into(), options).await.unwrap(),
        );
    }
    let mut options = RuntimeOptions::default();
    (options.disk, options.clock) = (own, Arc::new(clock.clone()));
    let mut config = config(Path::new("/data"));
    config.storage.prepare_segments = false;
    let broker = Broker::open(Runtime::new(options), default_plugins().unwrap(), &config).await.unwrap();
    Simulated { disk: disk.clone(), clock: clock.clone(), session: crate::broker::session(&broker), broker }
}

#[tokio::test]
async fn cp_49_an_idle_broker_forgets_an_erased_or_trimmed_message() {
    let brokers = [(false, "local"), (true, "local"), (true, "shared")];
    for (erases, (has_bucket, durability)) in brokers.into_iter().flat_map(|one| [(false, one), (true, one)])
    {
        let clock = ManualClock::new();
        let disk = SimDisk::with_clock(seed(), Arc::new(clock.clone()));
        let bucket = SimBucket::new(seed(), Faults::default());
        let narad = start(&disk, has_bucket.then_some(&bucket), &clock).await;
        let topic = narad.create("t", json!({"codec": "none", "durability": durability})).await;
        let batch = vec![Message { key: "ann".into(), ..message(SECRET) }, message("other")];
        narad.session.producer("t").unwrap().produce_batch(batch).await.unwrap();

        if erases {
            let mut table = TableChange::default();
            table.set_compaction(Some(&"tombstones".into()));
            narad.session.update_table(&topic, table, TopicEdit::default()).await.unwrap();
            narad.session.erase(&topic, "ann".into()).await.unwrap();
        } else {
            narad.session.trim(&topic, PartitionId(0), 2.into()).await.unwrap();
        }

        let has_place =
            async |start| places(&disk, &bucket).await.iter().any(|place| place.starts_with(start));
        assert!(has_place("/data/journal").await);
        assert_eq!(has_place("narad/").await, durability == "shared");
        // The bucket's checkpoint packs the segment of the journal with other files.
        if durability == "shared" {
            with_timers("a checkpoint", async || has_place("narad/data/").await).await;
        }
        clock.advance(2 * HOUR);
        with_timers("the files forget", async || !has_place("/data").await).await;
        clock.advance(12 * HOUR);
        with_timers("the objects forget", async || !has_place("").await).await;
        narad.stop().await;
    }
}
