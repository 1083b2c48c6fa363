//! Each refusal by a right or a limit leaves a line in the log, with the user and the cause.

use std::fs;

use kafka_protocol::messages::{InitProducerIdRequest, TransactionalId};
use narad_broker::{
    Action::{Consume, Produce},
    Message,
    front_end::Memory,
    security::Access,
};
use narad_kafka::Settings;
use serde_json::json;
use tempfile::NamedTempFile;
use tracing::{
    Dispatch,
    subscriber::{DefaultGuard, NoSubscriber},
};

use crate::{
    groups::requests::{commit, join},
    rig::{Batch, Bed, Client, Listening, text, until},
};

/// The log of this thread, without a bound on its rate.
struct Log {
    file: NamedTempFile,
    seen: usize,
    _logging: (DefaultGuard, Dispatch),
}

impl Log {
    fn start() -> Self {
        // While a process has only one subscriber, the threads of other tests decide which events are enabled.
        let second = Dispatch::new(NoSubscriber::new());
        let file = NamedTempFile::new().unwrap();
        let subscriber =
            tracing_subscriber::fmt().with_ansi(false).with_writer(file.reopen().unwrap()).finish();
        Self { file, seen: 0, _logging: (tracing::subscriber::set_default(subscriber), second) }
    }

    /// Returns the refusals since the last call.
    fn refusals(&mut self) -> Vec<String> {
        let all = fs::read_to_string(self.file.path()).unwrap();
        let new = all[std::mem::replace(&mut self.seen, all.len())..].lines();
        new.filter(|line| line.contains("refusal=")).map(str::to_owned).collect()
    }

    #[track_caller]
    fn has(&mut self, user: &str, refusal: &str, cause: &str) {
        let parts = [format!("user={user:?}"), format!("refusal={refusal:?}"), cause.to_owned()];
        let lines = self.refusals();
        assert!(lines.iter().any(|line| parts.iter().all(|part| line.contains(part))), "{lines:#?}");
    }
}

#[tokio::test]
async fn a_refusal_by_a_right_is_logged_and_a_list_that_leaves_out_is_not() {
    let mut log = Log::start();
    let bed = Bed::start_secure().await;
    bed.create_topic("secret", 1).await;
    let mut wide = bed.user("wide", &[(Consume, "*")]).await;
    let mut ann = bed.user("ann", &[(Consume, "open")]).await;
    assert_eq!(wide.commit(commit("stored", &[("secret", 0, 1)])).await, [None]);
    wide.lead(join("live", "secret"), "secret").await;

    assert!(ann.listed_groups().await.is_empty());
    assert_eq!(log.refusals(), [""; 0]);

    ann.call(3, join("own", "secret")).await;
    log.has("ann", "grant", "no grant to consume secret");
    ann.put("secret", Batch::of_values(&["x"])).await.unwrap_err();
    log.has("ann", "grant", "no grant to produce secret");
    ann.call(4, init(1000)).await;
    log.has("ann", "transactional_id", "InitProducerId gets TRANSACTIONAL_ID_AUTHORIZATION_FAILED");
}

#[tokio::test]
async fn a_refusal_by_a_limit_is_logged() {
    let mut log = Log::start();
    let bed = Bed::start_with(|broker, kafka| {
        broker.access = Access::Users;
        kafka.max_request_bytes = 2 << 20;
    })
    .await;
    bed.create_topic("t", 1).await;
    bed.create_topic_with("full", json!({"partitions": 1, "max_bytes": 1})).await;
    let mut ann = bed.user("ann", &[(Consume, "*"), (Produce, "*")]).await;

    ann.put("t", Batch::of_values(&[&"x".repeat(1_100_000)])).await.unwrap_err();
    log.has("ann", "size", "a write to t: ");
    ann.put("full", Batch::of_values(&["plain"])).await.unwrap_err();
    log.has("ann", "topic_storage", "max_bytes is 1");
    ann.put("full", Batch::of_values(&["with a sequence"]).by(7, 0, 0)).await.unwrap_err();
    log.has("ann", "topic_storage", "max_bytes is 1");
    ann.call(3, join("g", "t").with_session_timeout_ms(1)).await;
    log.has("ann", "timeout", "session.timeout.ms");
    ann.call(4, init(i32::MAX)).await;
    log.has("ann", "timeout", "transaction.timeout.ms");
    let mut with_note = commit("g", &[("t", 0, 1)]);
    with_note.topics[0].partitions[0].committed_metadata = Some(text(&"x".repeat(5000)));
    ann.commit(with_note).await;
    log.has("ann", "size", "OffsetCommit gets OFFSET_METADATA_TOO_LARGE");
    ann.send_bytes(&(3_u32 << 20).to_be_bytes()).await;
    assert_eq!(ann.receive_frame().await, None);
    log.has("ann", "connection", "a request has 3145728 bytes");
}

#[tokio::test]
async fn a_listener_that_is_full_says_so() {
    let mut log = Log::start();
    let bed = Bed::start().await;
    let mut settings = Settings::default();
    settings.max_connections = 1;
    let kafka = Listening::on(&bed.broker, settings).await;

    let _only = Client::connect(kafka.addr).await;

    until(async || log.refusals().iter().any(|line| line.contains("so further ones wait"))).await;
}

#[tokio::test]
async fn a_front_end_that_only_calls_the_broker_needs_no_code_to_log() {
    let mut log = Log::start();
    let bed = Bed::start_with(|broker, _| broker.max_produces_in_flight = 1).await;
    bed.create_topic("t", 1).await;
    let session = bed.session.clone().at([127, 0, 0, 2].into());
    let producer = session.producer("t").unwrap();

    session.producer("t").unwrap_err();
    log.has("127.0.0.2", "in_flight", "1 request");
    producer.produce(Message { payload: vec![0; 2 << 20].into(), ..Message::default() }).await.unwrap_err();
    log.has("127.0.0.2", "size", "a write to t: the message has 2097152 bytes");
    session.log_refusal("lines", "x".repeat(10_000));
    assert!(log.refusals()[0].len() < 1000);
    tokio::time::pause();
    Memory::new(1 << 20).grow(&mut Default::default(), 2 << 20, &session.identity()).await.unwrap_err();
    log.has("127.0.0.2", "memory", "http.max_body_memory_bytes");
}

fn init(timeout_ms: i32) -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text("id"))))
        .with_transaction_timeout_ms(timeout_ms)
}
