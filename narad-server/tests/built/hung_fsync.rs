//! Runs the built binary on a disk that hangs in an fsync. Health checks and requests that do not need the fsync are
//! answered, and readiness names the waiting log.
//!
//! Needs strace and the permission to trace. Without them, the tests say so and are skipped.

use std::time::Duration;

use test_support::real_broker::{Attached, Broker, Client, JOURNAL, can_trace, file_in, large};
use tokio::{
    task::JoinHandle,
    time::{Instant, timeout},
};

/// Immediate answers arrive within this time, even on a busy machine.
const AT_ONCE: Duration = Duration::from_secs(2);
/// The delay of the fsync, in strace's format. Readiness reports it after 3 s.
const DELAY: &str = "fdatasync:delay_enter=8s:when=1";

/// Requests health, metrics and messages until readiness reports `expected`, or until a time limit.
async fn served_until_named(client: &Client, expected: &str) {
    let begin = Instant::now();
    loop {
        let ask = async |path: &str| {
            let answer = timeout(AT_ONCE, client.get(path)).await;
            answer.unwrap_or_else(|_| panic!("{path} hangs")).status
        };
        assert_eq!(ask("/healthz").await, 200);
        assert_eq!(ask("/metrics").await, 200);
        assert_eq!(ask("/v1/topics/t").await, 200);
        assert_eq!(ask("/v1/topics/t/consume?partition=1&offset=0").await, 200);
        let leased = ask("/v1/topics/t/consume?partition=2").await;
        assert!([200, 204].contains(&leased), "consume answered {leased}");
        let ready = timeout(AT_ONCE, client.get("/readyz")).await.expect("/readyz hangs");
        assert_eq!(ready.status, 200);
        if ready.body.contains(expected) {
            return;
        }
        assert!(begin.elapsed() < Duration::from_secs(7), "readiness does not say {expected:?}: {ready:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Starts a broker with a message in each partition.
async fn written() -> (tempfile::TempDir, Broker, Client) {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start(dir.path()).await;
    broker.create_topic("t").await;
    let client = broker.client("t");
    for partition in 0..3 {
        assert_eq!(client.produce(&format!("?partition={partition}"), "before").await.status, 202);
    }
    (dir, broker, client)
}

/// Begins to produce a message that goes straight to its partition.
fn produce_large(client: &Client, partition: u32) -> JoinHandle<u16> {
    let client = client.clone();
    tokio::spawn(
        async move { client.produce(&format!("?partition={partition}"), &large("after")).await.status },
    )
}

async fn not_degraded(client: &Client) {
    let ready = client.get("/readyz").await;
    assert!(!ready.body.contains("degraded"), "{ready:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_the_journal_hangs_reads_are_served_and_readiness_names_it() {
    if !can_trace() {
        return;
    }
    let (dir, broker, client) = written().await;
    let journal = file_in(dir.path(), JOURNAL);
    let attached = Attached::to(&broker, &[DELAY], &[journal]);
    let producer = client.clone();
    let produced = tokio::spawn(async move { producer.produce("?partition=0", "slow").await });
    served_until_named(&client, "journal: a commit has waited").await;
    assert!(!produced.is_finished(), "no 202 before the fsync");
    assert_eq!(produced.await.unwrap().status, 202);
    attached.has_injected().await;
    not_degraded(&client).await;
    assert!(broker.terminate().await.success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_a_partition_hangs_the_others_are_served_and_readiness_names_it() {
    if !can_trace() {
        return;
    }
    let (dir, broker, client) = written().await;
    let partition = dir.path().join("topics/t/p00000/00000000000000000000.log");
    let attached = Attached::to(&broker, &[DELAY], &[partition]);
    let hanging = produce_large(&client, 0);
    for partition in 1..3 {
        let answer = timeout(AT_ONCE, client.produce(&format!("?partition={partition}"), "after")).await;
        assert_eq!(answer.expect("produce does not wait for another partition").status, 202);
    }
    broker.create_topic("other").await;
    let other = broker.client("other");
    assert_eq!(timeout(AT_ONCE, other.produce("", "there")).await.unwrap().status, 202);
    assert_eq!(timeout(AT_ONCE, other.consume("?wait=2s")).await.unwrap().status, 200);
    served_until_named(&client, "t/0: a commit has waited").await;
    assert_eq!(client.replay(1, 0).await.len(), 2, "the other partitions take messages");
    assert_eq!(client.replay(0, 0).await.len(), 1, "what is not synced is not shown");
    assert_eq!(hanging.await.unwrap(), 202);
    attached.has_injected().await;
    assert_eq!(client.replay(0, 0).await.len(), 2);
    not_degraded(&client).await;
    assert!(broker.terminate().await.success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_the_partitions_of_many_topics_hang_health_answers_and_messages_are_taken() {
    const TOPICS: usize = 8;
    if !can_trace() {
        return;
    }
    let (dir, broker, client) = written().await;
    let (mut topics, mut paths) = (Vec::new(), Vec::new());
    for n in 0..TOPICS {
        let name = format!("hung{n}");
        broker.create_topic(&name).await;
        topics.push(broker.client(&name));
        for partition in 0..3 {
            assert_eq!(topics[n].produce(&format!("?partition={partition}"), "before").await.status, 202);
            let partition = format!("topics/{name}/p0000{partition}");
            paths.push(dir.path().join(partition).join("00000000000000000000.log"));
        }
    }
    let attached = Attached::to(&broker, &["fdatasync:delay_enter=6s"], &paths);
    let mut hanging = Vec::new();
    for topic in &topics {
        hanging.extend((0..3).map(|partition| produce_large(topic, partition)));
    }
    served_until_named(&client, ": a commit has waited").await;
    let taken = timeout(AT_ONCE, client.produce("?partition=0", "beside")).await;
    assert_eq!(taken.expect("produce does not wait for other partitions").status, 202);

    drop(attached);
    for produce in hanging {
        assert_eq!(produce.await.unwrap(), 202);
    }
    for topic in &topics {
        for partition in 0..3 {
            let payloads: Vec<_> =
                topic.replay(partition, 0).await.into_iter().map(|(_, payload)| payload).collect();
            assert_eq!(payloads, [Some("before".to_owned()), Some(large("after"))]);
        }
    }
    not_degraded(&client).await;
    assert!(broker.terminate().await.success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_whose_disk_hangs_ends_within_its_grace_and_loses_nothing() {
    if !can_trace() {
        return;
    }
    let (dir, broker, client) = written().await;
    let attached = Attached::to(&broker, &["fdatasync:delay_enter=60s"], &[]);
    let producer = client.clone();
    let produced = tokio::spawn(async move { producer.try_produce("?partition=0", "hanging").await });
    served_until_named(&client, "journal: a commit has waited").await;
    let begin = Instant::now();
    broker.signal("-TERM");
    while !has_exited(broker.pid()) {
        assert!(begin.elapsed() < Duration::from_secs(13), "http.shutdown_grace is 10 s");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_ne!(produced.await.unwrap(), Some(202), "no 202 before the fsync");
    drop(attached);
    broker.terminate().await;

    let broker = Broker::start(dir.path()).await;
    let client = broker.client("t");
    client.settled().await;
    for partition in 0..3 {
        let found = client.replay(partition, 0).await;
        assert_eq!(found[0], (0, Some("before".to_owned())));
        // An unacknowledged message may be there.
        assert!(
            found.len() <= 2
                && found.iter().skip(1).all(|(_, payload)| payload.as_deref() == Some("hanging"))
        );
    }
    assert!(broker.terminate().await.success());
}

/// Returns true if the process has called exit. Waiting for it is not possible, because strace holds the threads that
/// it delays.
fn has_exited(pid: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    stat.rsplit_once(") ").unwrap().1.starts_with('Z')
}
