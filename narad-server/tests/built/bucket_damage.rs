//! The built binary with a bucket, on a disk that damages its files or fills up.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use test_support::{
    real_broker::{Broker, large, serve},
    simulated_s3::{SimulatedS3, URL},
};

use crate::disk_full::SmallDisk;

const SEGMENT: &str = "topics/orders/p00000/00000000000000000000.log";
const REPAIRS: &str = "narad_bucket_repairs_total";

pub(crate) async fn start(store: &SimulatedS3, data_dir: &Path) -> Broker {
    let mut command = serve(data_dir);
    store.give_to(&mut command).args(["--bucket", URL]);
    Broker::start_with(command).await
}

fn payload(number: u64) -> String {
    // The last message brings all of them to the segment.
    if number == 49 { large("last") } else { format!("message {number} {}", "x".repeat(200)) }
}

/// Starts a broker, and produces 50 messages to one partition.
async fn with_messages(store: &SimulatedS3, data_dir: &Path) -> Broker {
    let broker = start(store, data_dir).await;
    broker.create_topic("orders").await;
    let client = broker.client("orders");
    for number in 0..50 {
        assert_eq!(client.produce("?partition=0", &payload(number)).await.status, 202);
    }
    broker
}

async fn assert_has_messages(broker: &Broker) {
    let expected: Vec<_> = (0..50).map(|offset| (offset, Some(payload(offset)))).collect();
    assert_eq!(broker.client("orders").replay(0, 0).await, expected, "{}", broker.said());
}

fn alter(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn files_in(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_truncated_segment_does_not_replace_the_good_copy_in_the_bucket() {
    let store = SimulatedS3::start(Duration::ZERO).await;
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let broker = with_messages(&store, dir.path()).await;

    alter(&dir.path().join(SEGMENT), |bytes| bytes.truncate(1000));
    assert!(broker.terminate().await.success());

    assert_has_messages(&start(&store, other.path()).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flipped_bit_is_repaired_logged_and_counted() {
    let (store, dir) = (SimulatedS3::start(Duration::ZERO).await, tempfile::tempdir().unwrap());
    assert!(with_messages(&store, dir.path()).await.terminate().await.success());
    let (segment, sound) = (dir.path().join(SEGMENT), fs::read(dir.path().join(SEGMENT)).unwrap());
    alter(&segment, |bytes| bytes[sound.len() / 2] ^= 1);

    let broker = start(&store, dir.path()).await;

    assert_has_messages(&broker).await;
    assert_eq!(broker.client("orders").metric(REPAIRS).await, Some(1), "{}", broker.said());
    assert!(broker.said().contains("repaired from the bucket") && broker.said().contains(SEGMENT));
    assert!(fs::read(&segment).unwrap() == sound);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_starts_with_every_local_file_damaged() {
    for is_killed in [false, true] {
        let (store, dir) = (SimulatedS3::start(Duration::ZERO).await, tempfile::tempdir().unwrap());
        let mut broker = with_messages(&store, dir.path()).await;
        if is_killed {
            broker.kill();
        } else {
            assert!(broker.terminate().await.success());
        }
        // The bucket does not keep the journal of local topics.
        for path in
            files_in(dir.path()).iter().filter(|path| !path.starts_with(dir.path().join("journal-local")))
        {
            alter(path, |bytes| bytes.iter_mut().for_each(|byte| *byte ^= 0x55));
        }

        let broker = start(&store, dir.path()).await;

        assert_has_messages(&broker).await;
        assert!(!broker.client("orders").get("/readyz").await.body.contains("orders"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_is_smaller_than_one_segment_refuses_no_produce() {
    let Some(disk) = SmallDisk::mount(8) else { return };
    let store = SimulatedS3::start(Duration::ZERO).await;
    let broker = start(&store, &disk.data()).await;
    broker.create_topic("orders").await;
    let client = broker.client("orders");
    let letter = |_| char::from(rand::random_range(b'a'..=b'z'));
    let payloads: Vec<String> = (0..60).map(|_| (0..500_000).map(letter).collect()).collect();

    for (number, payload) in payloads.iter().enumerate() {
        let answer = client.produce(&format!("?partition={}", number % 2), payload).await;
        assert_eq!(answer.status, 202, "message {number}: {}", answer.body);
    }

    client.settled().await;
    assert!(broker.terminate().await.success());
    let found = start(&store, &disk.data()).await.client("orders").replay(1, 0).await;
    assert!(
        found.into_iter().map(|(_, payload)| payload.unwrap()).eq(payloads.into_iter().skip(1).step_by(2))
    );
}
