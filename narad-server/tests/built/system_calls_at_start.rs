//! Makes system calls fail while the built binary starts. Either it exits and names the faulty file, or it serves what
//! it can. In both cases, the next start finds every acknowledged message.
//!
//! Needs strace and the permission to trace. Without them, the test says so and is skipped.

use std::{ops::Range, path::Path, sync::Arc};

use narad_core::internal::testkit::is_sampled;
use serde_json::Value;
use test_support::real_broker::{
    Broker, Client, JOURNAL, Ledger, can_trace, copy_tree, file_in, has_injected, reason, under_strace,
};
use tokio::{sync::Semaphore, task::JoinSet};

const PARTITIONS: u32 = 3;
const AT_ONCE: usize = 6;

/// The result of a start with failing calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Start {
    /// The broker exits with an error that names the file.
    Ends,
    /// The broker works.
    Serves,
    /// The broker works, and readiness names the partition.
    Degraded,
    /// The broker works, but the partition can only be read. Readiness may name it.
    ServesReads,
}

/// A fault in strace's format, the path that it affects, and the expected result.
type Fault = (&'static str, &'static str, Start);

const FAULTS: &[Fault] = &[
    ("openat:error=EACCES", "LOCK", Start::Ends),
    ("openat:error=EROFS", "LOCK", Start::Ends),
    ("pwrite64:error=ENOSPC", "LOCK", Start::Serves),
    ("flock:error=EIO", "LOCK", Start::Ends),
    ("fsync:error=EIO", "", Start::Ends),
    // Some network file systems refuse the fsync of a directory.
    ("fsync:error=EINVAL", "", Start::Ends),
    ("openat:error=EIO", "topics", Start::Ends),
    ("getdents64:error=EIO", "topics", Start::Ends),
    ("statx:error=EIO", "meta", Start::Ends),
    ("openat:error=EACCES", "meta/meta.redb", Start::Ends),
    ("openat:error=EMFILE", "meta/meta.redb", Start::Ends),
    ("statx:error=EIO", "meta/meta.redb", Start::Ends),
    ("pread64:error=EIO:when=2", "meta/meta.redb", Start::Ends),
    ("pread64:error=EIO", "meta/meta.redb", Start::Ends),
    ("getdents64:error=EIO", "journal", Start::Ends),
    ("openat:error=EMFILE", JOURNAL, Start::Ends),
    ("pread64:error=EIO", JOURNAL, Start::Ends),
    ("fdatasync:error=EIO", JOURNAL, Start::Ends),
    ("statx:error=EIO", "ingress-local", Start::Ends),
    ("statx:error=EIO", "ingress/produce", Start::Ends),
    ("openat:error=EIO", "journal/hwm", Start::Serves),
    ("openat:error=EIO", "topics/t/incarnation", Start::Degraded),
    ("pread64:error=EIO", "topics/t/incarnation", Start::Degraded),
    ("getdents64:error=EIO", "topics/t/p00000", Start::Degraded),
    ("openat:error=EMFILE", "topics/t/p00000/00000000000000000000.log", Start::Degraded),
    // The broker tries again after idle logs have released their descriptors.
    ("openat:error=EMFILE:when=1", "topics/t/p00000/00000000000000000000.log", Start::Serves),
    ("pread64:error=EIO", "topics/t/p00000/00000000000000000000.log", Start::Degraded),
    ("statx:error=EIO", "topics/t/p00000/00000000000000000000.log", Start::Degraded),
    ("fdatasync:error=EIO", "topics/t/p00000/00000000000000000000.log", Start::Degraded),
    ("openat:error=EIO", "topics/t/p00000/hwm", Start::ServesReads),
    ("openat:error=EIO", "topics/t/p00000/consumer.offset", Start::Serves),
    ("pread64:error=EIO", "topics/t/p00000/consumer.offset", Start::Serves),
    ("pread64:error=EIO", "topics/t/p00000/consumer.ahead", Start::Serves),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_of_a_start_fail() {
    if !can_trace() {
        return;
    }
    let template = Arc::new(tempfile::tempdir().unwrap());
    write(template.path()).await;
    let (room, mut cases) = (Arc::new(Semaphore::new(AT_ONCE)), JoinSet::new());
    for (number, fault) in (0..).zip(FAULTS) {
        // A short run still has each kind of start.
        if !is_sampled(number) && fault.2 != Start::ServesReads {
            continue;
        }
        let (room, template) = (Arc::clone(&room), Arc::clone(&template));
        cases.spawn(async move {
            let _place = room.acquire_owned().await.unwrap();
            tokio::spawn(async move { run(template.path(), fault).await })
                .await
                .map_err(|panic| format!("{fault:?}: {}", reason(panic)))
        });
    }
    let mut failed = Vec::new();
    while let Some(outcome) = cases.join_next().await {
        failed.extend(outcome.unwrap().err());
    }
    assert!(failed.is_empty(), "{} cases:\n{}", failed.len(), failed.join("\n"));
}

const BEFORE: u32 = 12;

fn before(ledger: &mut Ledger) {
    for n in 0..BEFORE {
        ledger.answered(&format!("before {n}"), true);
    }
}

/// Creates a data directory by closing a broker, starting it again and killing it. No file states a log's end, there
/// are consumer positions, and the newest messages are in the journal alone.
async fn write(dir: &Path) {
    let broker = Broker::start(dir).await;
    broker.create_topic("t").await;
    let client = broker.client("t");
    produce(&client, 0..BEFORE / 2).await;
    settle_one(&client).await;
    assert!(broker.terminate().await.success());

    let mut broker = Broker::start(dir).await;
    let client = broker.client("t");
    settle_one(&client).await;
    let ahead = dir.join("topics/t/p00000/consumer.ahead");
    while !ahead.exists() {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    produce(&client, BEFORE / 2..BEFORE).await;
    broker.kill();
    assert!(dir.join("topics/t/p00000/consumer.offset").exists());
}

async fn produce(client: &Client, which: Range<u32>) {
    for n in which {
        let answer = client.produce(&format!("?partition={}", n % PARTITIONS), &format!("before {n}")).await;
        assert_eq!(answer.status, 202);
    }
}

async fn settle_one(client: &Client) {
    let leased = client.consume("?partition=0&wait=5s").await;
    assert_eq!(client.ack(&serde_json::from_str(&leased.body).unwrap()).await.status, 204);
}

async fn run(template: &Path, (inject, path, expected): &Fault) {
    let scratch = tempfile::tempdir().unwrap();
    let (dir, trace) = (scratch.path().join("data"), scratch.path().join("trace"));
    copy_tree(template, &dir);
    let mut ledger = Ledger::default();
    before(&mut ledger);

    match Broker::spawn(under_strace(&dir, &[inject], &[file_in(&dir, path)], &trace)) {
        Err(ended) => {
            assert_eq!(*expected, Start::Ends, "{ended:?}");
            assert!(!ended.status.success());
            assert!(ended.said.contains(dir.to_str().unwrap()), "it names the file: {}", ended.said);
            assert!(!ended.said.contains("panicked"), "{}", ended.said);
        }
        Ok(mut broker) => {
            assert_ne!(*expected, Start::Ends, "it serves: {}", broker.said());
            serve(&broker.client("t"), &mut ledger, *expected).await;
            has_injected(&trace).await;
            broker.kill();
        }
    }

    let broker = Broker::start(&dir).await;
    let client = broker.client("t");
    client.settled().await;
    let copies = ledger.count(&client, PARTITIONS).await;
    ledger.check(&copies, 1, 1);
    assert!(broker.terminate().await.success());
}

/// Asserts that the answer is a documented one.
async fn serve(client: &Client, ledger: &mut Ledger, expected: Start) {
    let mut named = false;
    for _ in 0..200 {
        let ready = client.get("/readyz").await;
        assert!([200, 503].contains(&ready.status), "{ready:?}");
        named = ready.body.contains("t/0: ");
        if ready.status == 200 {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    if expected != Start::ServesReads {
        let degraded = expected == Start::Degraded;
        assert_eq!(named, degraded, "readiness names the partition that does not work, and no other");
    }
    for n in 0..6 {
        let partition = n % PARTITIONS;
        let payload = format!("while {n}");
        let produced = client.produce(&format!("?partition={partition}"), &payload).await;
        assert!([202, 500, 503].contains(&produced.status), "{produced:?}");
        ledger.answered(&payload, produced.status == 202);
        let replayed = client.consume(&format!("?partition={partition}&offset={}", n / PARTITIONS)).await;
        let consumed = client.consume(&format!("?partition={partition}")).await;
        for answer in [replayed, consumed] {
            if answer.status == 204 {
                continue;
            }
            let body: Value = serde_json::from_str(&answer.body).expect(&answer.body);
            if answer.status == 200 {
                ledger.served(partition, body["offset"].as_u64().unwrap(), body["payload"].as_str().unwrap());
            } else {
                assert!([500, 503].contains(&answer.status), "{answer:?}");
            }
        }
    }
    assert_eq!(client.get("/healthz").await.status, 200);
}

#[test]
fn the_copy_of_a_bucket_is_not_served_alone_if_the_look_at_its_marker_fails() {
    if !can_trace() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (marker, trace) = (dir.path().join("BUCKET"), dir.path().join("trace"));
    std::fs::write(&marker, "a note").unwrap();

    let ended = Broker::spawn(under_strace(dir.path(), &["statx:error=EIO"], &[marker], &trace))
        .map(drop)
        .unwrap_err();

    assert!(ended.said.contains("BUCKET") && ended.said.contains("Input/output error"), "{}", ended.said);
}
