//! Makes system calls of the built binary fail on a real file system. Every message answered with 202 is there
//! once, and no refused one is there twice. All answers are documented ones. When the calls work again, so does
//! the broker.
//!
//! Needs strace and the permission to trace. Without them, the tests say so and are skipped.

use std::{path::Path, sync::Arc, time::Duration};

use narad_core::internal::testkit::all_seeds;
use serde_json::Value;
use test_support::real_broker::{
    Attached, Broker, Client, JOURNAL, Ledger, can_trace, file_in, large, reason,
};
use tokio::{sync::Semaphore, task::JoinSet};

const JOURNAL_HWM: &str = "journal/hwm";
const PARTITION: &str = "topics/t/p00000/00000000000000000000.log";
const PARTITION_HWM: &str = "topics/t/p00000/hwm";
const AHEAD: &str = "topics/t/p00000/consumer.ahead";
const META: &str = "meta/meta.redb";
const PARTITIONS: u32 = 3;
/// How many brokers run in parallel. Most cases only wait.
const AT_ONCE: usize = 6;
/// Twice as long as the wait before a reopen.
const HEALING: Duration = Duration::from_secs(15);

/// System calls that fail while the broker runs.
struct Fault {
    inject: &'static [&'static str],
    /// Only calls on these paths fail. They are relative to the data directory.
    paths: &'static [&'static str],
    produces: Produces,
}

/// The answers to producers while calls fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Produces {
    /// Always 202.
    GoOn,
    /// At least one refusal, always with one of these statuses.
    Refused(&'static [u16]),
    /// Possibly refusals with these statuses. It is not known which thread's calls are counted.
    MayBeRefused(&'static [u16]),
}

impl Produces {
    fn allows(self, status: u16) -> bool {
        match self {
            Self::GoOn => false,
            Self::Refused(expected) | Self::MayBeRefused(expected) => expected.contains(&status),
        }
    }
}

/// How a run with failing calls ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ending {
    /// The calls work again first, and the broker recovers.
    Healed,
    /// By SIGTERM, while calls still fail.
    Terminated,
    /// By `kill -9`, while calls still fail.
    Killed,
}

const fn fault(inject: &'static [&'static str], paths: &'static [&'static str], produces: Produces) -> Fault {
    Fault { inject, paths, produces }
}

const REFUSED: Produces = Produces::Refused(&[500]);
const FULL: Produces = Produces::Refused(&[503]);
/// Out of file descriptors. This recovers.
const PASSING: Produces = Produces::Refused(&[503]);
/// The commit itself fails, or the message has waited in vain for its partition.
const EITHER: Produces = Produces::Refused(&[500, 503]);
/// Like [`EITHER`], but a second attempt of the broker may succeed.
const IN_PARTITION: Produces = Produces::MayBeRefused(&[500, 503]);

const JOURNAL_FAULTS: &[Fault] = &[
    fault(&["fdatasync:error=EIO"], &[JOURNAL], REFUSED),
    fault(&["fdatasync:error=EIO:when=1"], &[JOURNAL], REFUSED),
    fault(&["fdatasync:error=EIO:when=2+3"], &[JOURNAL], Produces::MayBeRefused(&[500])),
    fault(&["pwrite64:error=EIO"], &[JOURNAL], REFUSED),
    fault(&["pwrite64:error=ENOSPC"], &[JOURNAL], FULL),
    fault(&["pwrite64:error=ENOSPC:when=2+2"], &[JOURNAL], Produces::MayBeRefused(&[503])),
    fault(&["pwrite64:retval=0"], &[JOURNAL], REFUSED),
    fault(&["pread64:error=EIO:when=1"], &[JOURNAL], REFUSED),
    fault(&["pwrite64:error=ENOSPC", "ftruncate:error=EIO"], &[JOURNAL], REFUSED),
    fault(&["pread64:error=EIO", "ftruncate:error=EIO"], &[JOURNAL], REFUSED),
    fault(&["fdatasync:error=EIO", "ftruncate:error=EIO"], &[JOURNAL], REFUSED),
    fault(&["ftruncate:error=EIO"], &[JOURNAL_HWM], REFUSED),
    fault(&["fdatasync:error=EIO"], &[JOURNAL_HWM], REFUSED),
    fault(&["openat:error=EMFILE"], &[JOURNAL_HWM], PASSING),
    fault(&["openat:error=EIO:when=1"], &[JOURNAL_HWM], REFUSED),
];

const OTHER_FAULTS: &[Fault] = &[
    fault(&["fdatasync:error=EIO"], &[PARTITION], IN_PARTITION),
    fault(&["fdatasync:error=EIO:when=1"], &[PARTITION], IN_PARTITION),
    fault(&["pwrite64:error=EIO"], &[PARTITION], IN_PARTITION),
    fault(&["pwrite64:error=ENOSPC"], &[PARTITION], IN_PARTITION),
    fault(&["pread64:error=EIO"], &[PARTITION], IN_PARTITION),
    fault(&["pread64:error=EIO:when=1"], &[PARTITION], IN_PARTITION),
    fault(&["pread64:error=EIO", "ftruncate:error=EIO"], &[PARTITION], IN_PARTITION),
    fault(&["pwrite64:error=EIO"], &[PARTITION_HWM], IN_PARTITION),
    fault(&["openat:error=EACCES"], &[PARTITION_HWM], IN_PARTITION),
    fault(&["pwrite64:error=EIO"], &[AHEAD], Produces::GoOn),
    fault(&["fdatasync:error=EIO"], &[AHEAD], Produces::GoOn),
    fault(&["openat:error=EACCES"], &[AHEAD], Produces::GoOn),
    fault(&["fdatasync:error=EIO", "pwrite64:error=EIO"], &[META], Produces::GoOn),
    fault(&["fdatasync:error=EIO:when=1"], &[META], Produces::GoOn),
    fault(&["pwrite64:error=ENOSPC"], &[META], Produces::GoOn),
    fault(&["fsync:error=EIO"], &["topics", "topics/made", "topics/made/p00000"], Produces::GoOn),
    fault(&["mkdir:error=EACCES"], &["topics/made"], Produces::GoOn),
    fault(&["mkdir:error=ENOSPC"], &["topics/made/p00000"], Produces::GoOn),
    fault(&["openat:error=EMFILE"], &["topics/made/incarnation"], Produces::GoOn),
    fault(&["openat:error=EROFS"], &["topics/made/p00000/00000000000000000000.log"], Produces::GoOn),
];

/// Faults on any path.
const FAULTS_EVERYWHERE: &[Fault] = &[
    fault(&["fdatasync:error=EIO"], &[], EITHER),
    fault(&["fdatasync:error=EIO", "fsync:error=EIO", "ftruncate:error=EIO"], &[], EITHER),
    fault(&["fdatasync:delay_enter=200ms"], &[], Produces::GoOn),
    fault(&["pwrite64:error=EIO"], &[], EITHER),
    fault(&["pwrite64:error=ENOSPC"], &[], FULL),
    fault(&["pwrite64:error=EDQUOT"], &[], FULL),
    fault(&["pwrite64:error=ENOSPC", "ftruncate:error=EIO", "fdatasync:error=EIO"], &[], EITHER),
    fault(&["pread64:error=EIO"], &[], EITHER),
    fault(&["openat:error=EMFILE"], &[], PASSING),
    fault(&["openat:error=EACCES", "mkdir:error=EROFS", "rename:error=EROFS"], &[], EITHER),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_fail_everywhere() {
    run_all(FAULTS_EVERYWHERE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_on_the_journal_fail() {
    run_all(JOURNAL_FAULTS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_on_partitions_positions_and_metadata_fail() {
    run_all(OTHER_FAULTS).await;
}

async fn run_all(faults: &'static [Fault]) {
    if !can_trace() {
        return;
    }
    let (room, mut cases) = (Arc::new(Semaphore::new(AT_ONCE)), JoinSet::new());
    for (number, fault) in faults.iter().enumerate() {
        for (turn, ending) in [Ending::Healed, Ending::Terminated, Ending::Killed].into_iter().enumerate() {
            // A short run has each fault with one ending.
            if !all_seeds() && number % 3 != turn {
                continue;
            }
            let room = Arc::clone(&room);
            cases.spawn(async move {
                let _place = room.acquire_owned().await.unwrap();
                let case = format!("{:?} on {:?}, {ending:?}", fault.inject, fault.paths);
                let run = tokio::spawn(run(fault, ending)).await;
                run.map_err(|panic| (case, panic))
            });
        }
    }
    let mut failed = Vec::new();
    while let Some(outcome) = cases.join_next().await {
        if let Err((case, panic)) = outcome.unwrap() {
            failed.push(format!("{case}: {}", reason(panic)));
        }
    }
    assert!(failed.is_empty(), "{} cases:\n{}", failed.len(), failed.join("\n"));
}

async fn run(fault: &Fault, ending: Ending) {
    let dir = tempfile::tempdir().unwrap();
    let mut ledger = Ledger::default();
    let mut broker = written(dir.path(), &mut ledger).await;
    let client = broker.client("t");

    let paths: Vec<_> = fault.paths.iter().map(|path| file_in(dir.path(), path)).collect();
    let attached = Attached::to(&broker, fault.inject, &paths);
    produce_while_failing(&client, &mut ledger, fault).await;
    consume_while_failing(&client, &mut ledger).await;
    let mut made = Made::while_failing(&broker).await;
    attached.has_injected().await;

    // After a process death, a refused message may appear once.
    let refused_at_most = usize::from(ending != Ending::Healed);
    match ending {
        Ending::Healed => {
            drop(attached);
            for partition in 0..PARTITIONS {
                let payload = format!("healed {partition}");
                client.produce_until_accepted(&format!("?partition={partition}"), &payload, HEALING).await;
                ledger.answered(&payload, true);
            }
            if !made.created {
                broker.create_topic("made").await;
                made.created = true;
            }
            client.settled().await;
            healthy(&client).await;
            let copies = ledger.count(&client, PARTITIONS).await;
            ledger.check(&copies, 1, refused_at_most);
            assert!(broker.terminate().await.success());
        }
        Ending::Terminated => {
            // The exit status reports what could not be closed.
            broker.terminate().await;
        }
        Ending::Killed => {
            broker.kill();
        }
    }

    let broker = Broker::start(dir.path()).await;
    let client = broker.client("t");
    client.settled().await;
    let copies = ledger.count(&client, PARTITIONS).await;
    ledger.check(&copies, 1, refused_at_most);
    made.check(&broker).await;
    healthy(&client).await;
    assert!(broker.terminate().await.success());
}

/// Creates a data directory with messages in every partition and with consumer positions. The broker was closed once,
/// so the `hwm` files contain a statement that the next commit must withdraw.
async fn written(dir: &Path, ledger: &mut Ledger) -> Broker {
    let broker = Broker::start(dir).await;
    broker.create_topic("t").await;
    let client = broker.client("t");
    for n in 0..6 {
        let payload = format!("before {n}");
        assert_eq!(client.produce(&format!("?partition={}", n % PARTITIONS), &payload).await.status, 202);
        ledger.answered(&payload, true);
    }
    client.settled().await;
    for partition in 0..PARTITIONS {
        let answer = client.consume(&format!("?partition={partition}&wait=5s")).await;
        assert_eq!(client.ack(&serde_json::from_str(&answer.body).unwrap()).await.status, 204);
    }
    assert!(broker.terminate().await.success());
    Broker::start(dir).await
}

async fn produce_while_failing(client: &Client, ledger: &mut Ledger, fault: &Fault) {
    let expected = fault.produces;
    let mut refused = 0;
    for n in 0..9 {
        let text = format!("while {n}");
        // Only a large message meets the segment of its partition at once.
        let payload = if fault.paths.contains(&PARTITION) { large(&text) } else { text };
        let answer = client.produce(&format!("?partition={}", n % PARTITIONS), &payload).await;
        ledger.answered(&payload, answer.status == 202);
        if answer.status != 202 {
            refused += 1;
            let error: Value = serde_json::from_str(&answer.body).expect(&answer.body);
            assert!(error["error"].is_string(), "{answer:?}");
            assert!(expected.allows(answer.status), "{answer:?}");
        }
        assert_eq!(client.get("/healthz").await.status, 200);
    }
    assert!(refused > 0 || !matches!(expected, Produces::Refused(_)), "none of 9 was refused");
}

/// A topic that may have been created while calls failed.
struct Made {
    created: bool,
    ledger: Ledger,
}

impl Made {
    async fn while_failing(broker: &Broker) -> Self {
        let (client, mut ledger) = (broker.client("made"), Ledger::default());
        let status = client.create().await.status;
        assert!([201, 500, 503].contains(&status), "create answered {status}");
        if status == 201 {
            let answer = client.produce("?partition=0", "into the new one").await;
            assert!([202, 500, 503].contains(&answer.status), "{answer:?}");
            ledger.answered("into the new one", answer.status == 202);
        }
        Self { created: status == 201, ledger }
    }

    /// Asserts that the topic and its message are there, if they were acknowledged.
    async fn check(mut self, broker: &Broker) {
        if self.created {
            let copies = self.ledger.count(&broker.client("made"), PARTITIONS).await;
            self.ledger.check(&copies, 1, 1);
        }
    }
}

/// Asserts that consume and replay return messages that were sent, or an error. They never hang.
async fn consume_while_failing(client: &Client, ledger: &mut Ledger) {
    for n in 0..6 {
        let partition = n % PARTITIONS;
        let leased = client.consume(&format!("?partition={partition}")).await;
        let replayed = client.consume(&format!("?partition={partition}&offset={}", n / PARTITIONS)).await;
        for answer in [&leased, &replayed] {
            let body: Value = match answer.status {
                204 => continue,
                _ => serde_json::from_str(&answer.body).expect(&answer.body),
            };
            if answer.status == 200 {
                let offset = body["offset"].as_u64().unwrap();
                ledger.served(partition, offset, body["payload"].as_str().unwrap());
            } else {
                assert!([500, 503].contains(&answer.status), "{answer:?}");
            }
        }
        if leased.status == 200 {
            let ack = client.ack(&serde_json::from_str(&leased.body).unwrap()).await;
            assert_eq!(ack.status, 204, "{ack:?}");
        }
    }
    for path in ["/readyz", "/metrics"] {
        assert_eq!(client.get(path).await.status, 200);
    }
}

/// Waits until readiness reports no problem.
async fn healthy(client: &Client) {
    let begin = tokio::time::Instant::now();
    loop {
        let ready = client.get("/readyz").await;
        if ready.status == 200 && !ready.body.contains("degraded") {
            return;
        }
        assert!(begin.elapsed() < HEALING, "{ready:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
