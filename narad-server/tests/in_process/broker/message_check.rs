//! The check of a custom broker sees each message of a caller once. `sqs` has its part for SQS.

use std::sync::Arc;

use narad_broker::{NewRecord, RecordBatch, Redrive};
use narad_core::{internal::testkit::seed, testkit::SimDisk};
use narad_server::{
    broker::{
        BrokerError, Envelope, Headers, IdempotencyKey, MAX_HEADERS, MAX_PAYLOAD_BYTES, Message, PartitionId,
        hooks::{Incoming, MessageCheck, Verdict},
        internal::set_message_check,
    },
    serve::Builder,
};
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::json;
use test_support::{
    http_support::{Narad, config},
    secured::{Secured, secure},
};

use crate::broker::simulated::{PATIENCE, Simulated, message, text, until};

/// Decides by the payload, and notes each message as `TOPIC:PAYLOAD`.
#[derive(Clone, Default)]
struct ByPayload(Arc<Mutex<Vec<String>>>);

impl MessageCheck for ByPayload {
    fn check(&self, message: &Incoming<'_>) -> Verdict {
        let (topic, payload) = (&*message.topic.name, str::from_utf8(message.payload).unwrap().trim());
        self.0.lock().push(format!("{topic}:{payload}"));
        match (topic, payload) {
            (_, "bad") | ("strict", "lax") => Verdict::Refuse("it is bad".to_owned()),
            (_, "panic") => panic!("as the test wants"),
            (_, "plain") => Verdict::Accept,
            (_, "reserved") => Verdict::AddHeaders(header("narad-group", "g")),
            (_, "large") => Verdict::AddHeaders(header("note", &"x".repeat(20_000))),
            _ => Verdict::AddHeaders(header("sender", message.caller.name().map_or("anybody", |name| name))),
        }
    }
}

fn header(name: &str, value: &str) -> Headers {
    Headers::new([(name, Some(value.as_bytes()))]).unwrap()
}

async fn start() -> (Simulated, ByPayload) {
    let narad = Simulated::start_with(SimDisk::new(seed()), Default::default(), |settings| {
        settings.audit_topic = Some("audit".to_owned());
    })
    .await;
    let check = ByPayload::default();
    set_message_check(&narad.broker, check.clone());
    narad.create("audit", json!({})).await;
    (narad, check)
}

/// Sends a batch in each way that a front end has. Returns the errors.
async fn send_each_way(narad: &Simulated, batch: &[Message]) -> Vec<BrokerError> {
    let producer = || narad.session.producer("t").unwrap();
    let key = IdempotencyKey::new(&rand::random::<u64>().to_string(), [&b""[..]]).unwrap();
    let errors = [
        producer().produce_batch(batch.to_vec()).await.err(),
        producer().idempotent(key).produce_batch(batch.to_vec()).await.err(),
        producer().append(PartitionId(0), batch.to_vec()).await.err(),
        producer().publish(batch.iter().cloned().map(Envelope::from).collect()).await.err(),
    ];
    errors.into_iter().flatten().collect()
}

#[tokio::test]
async fn each_way_in_asks_once_and_stores_the_added_headers() {
    let (narad, check) = start().await;
    narad.create("t", json!({})).await;
    let forged = Message { headers: header("SENDER", "forged"), ..message("a") };

    let errors = send_each_way(&narad, &[forged, message("plain")]).await;

    assert!(errors.is_empty(), "{errors:?}");
    assert_eq!(*check.0.lock(), ["t:a", "t:plain"].repeat(4));
    let headers: Vec<_> = narad.take("t", "").await.into_iter().map(|one| one.record.headers).collect();
    assert_eq!(headers, vec![[header("sender", "anybody"), Headers::default()]; 4].concat());
    narad.stop().await;
}

#[tokio::test]
async fn a_refusal_or_a_failure_stores_nothing_of_the_batch() {
    let (narad, _) = start().await;
    narad.create("t", json!({})).await;

    for (payload, said) in [
        ("bad", "message 1: the broker's check refuses the message: it is bad"),
        ("panic", "the broker's check of messages failed: it panicked"),
        ("reserved", "the broker's check of messages failed: headers: narad-group"),
    ] {
        let errors = send_each_way(&narad, &[message("a"), message(payload)]).await;

        assert_eq!(errors.len(), 4);
        assert!(errors.iter().all(|error| error.to_string().starts_with(said)), "{errors:?}");
    }
    narad.put("t", message("first")).await;
    assert_eq!(narad.drain("t", "").await, ["first"]);
    narad.stop().await;
}

#[tokio::test]
async fn added_headers_count_against_the_limits_and_the_quotas() {
    let (narad, _) = start().await;
    narad.create("t", json!({})).await;
    narad.create("small", json!({"max_bytes": 10_000})).await;
    let names: Vec<_> = (0..MAX_HEADERS).map(|number| number.to_string()).collect();
    let full =
        Message { headers: Headers::new(names.iter().map(|name| (&**name, None))).unwrap(), ..message("a") };
    let padded = format!("large{}", " ".repeat(MAX_PAYLOAD_BYTES - 5));
    let padded = Message { payload: padded.into(), ..Message::default() };

    let too_many = send_each_way(&narad, &[full]).await;
    let too_large = send_each_way(&narad, &[padded]).await;
    let beyond_quota = narad.session.producer("small").unwrap().publish(vec![message("large").into()]).await;

    // An envelope can have any number of headers.
    assert_eq!((too_many.len(), too_large.len()), (3, 4));
    assert!(too_many.iter().chain(&too_large).all(|error| error.to_string().contains("exceed a limit")));
    assert!(matches!(beyond_quota, Err(BrokerError::Quota(_))), "{beyond_quota:?}");
    narad.stop().await;
}

#[tokio::test]
async fn a_large_record_passes_a_check_that_adds_headers_also_in_a_redrive() {
    let (narad, _) = start().await;
    narad.create("t", json!({})).await;
    narad.create("other", json!({})).await;
    let record = NewRecord::new(None, Some(" ".repeat(2 * MAX_PAYLOAD_BYTES).into()));
    let batch = RecordBatch::new(PartitionId(0), vec![record]);
    narad.session.appender().unwrap().begin("t", batch).await.unwrap().stored().await.unwrap();

    let elsewhere = Redrive { to: Some("other".to_owned()), ..Redrive::up_to(1) };
    let moved = narad.consumer("t", "").redrive(elsewhere).await;

    assert_eq!(moved.unwrap(), 1);
    narad.stop().await;
}

#[tokio::test]
async fn copies_keep_their_headers_and_only_a_redrive_elsewhere_is_checked() {
    let (narad, check) = start().await;
    narad.create("strict", json!({})).await;
    narad.create("dead", json!({})).await;
    let (child, parent) =
        (narad.create("child", json!({})).await, narad.create("t", json!({"dead_letter": "dead"})).await);
    narad.session.attach(&parent, &child, 0).await.unwrap();
    let kill = async |count| {
        let before = narad.end("dead").await;
        until(async || {
            for one in narad.take("t", "").await {
                narad.consumer("t", "").reject(one.receipt, None).await.unwrap();
            }
            narad.end("dead").await == before + count
        })
        .await;
    };
    narad.put("t", message("a")).await;
    narad.put("t", message("lax")).await;
    until(async || {
        narad.clock.advance(crate::broker::simulated::SECOND);
        narad.end("child").await == 2
    })
    .await;
    let (copies, dead) = (narad.take("child", "").await, narad.consumer("dead", ""));

    kill(2).await;
    assert_eq!(dead.redrive(Redrive::up_to(10)).await.unwrap(), 2);
    kill(2).await;
    assert_eq!(*check.0.lock(), ["t:a", "t:lax"]);
    assert_eq!(
        dead.redrive(Redrive { to: Some("strict".to_owned()), ..Redrive::up_to(10) }).await.unwrap(),
        1
    );
    assert_eq!(check.0.lock()[2..], ["strict:a", "strict:lax"]);

    assert!(matches!(
        dead.redrive(Redrive { to: Some("strict".to_owned()), ..Redrive::up_to(10) }).await,
        Err(BrokerError::Refused(_))
    ));
    let stayed = narad.take_within("dead", "", PATIENCE).await;
    assert_eq!(stayed.iter().map(text).collect::<Vec<_>>(), ["lax"]);
    assert!(copies.iter().chain(&stayed).all(|one| one.record.headers.get("sender").is_some()));
    assert!(narad.end("audit").await > 0);
    drop(dead);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn http_names_the_cause_also_on_a_connection_that_repeats_its_head() {
    let (dir, check) = (tempfile::tempdir().unwrap(), ByPayload::default());
    let mut config = config(dir.path());
    secure(&mut config);
    let server = Builder::new().unwrap().message_check(check.clone()).start(config).await.unwrap();
    let narad = Secured(Narad { server, client: test_support::clean_env::client(), dir });
    narad.root(Method::POST, "/v1/topics", &json!({"name": "t"})).await.is(201);
    let produce = async |payload: &'static str| {
        let request = narad.0.client.post(narad.0.url("/v1/topics/t/produce")).body(payload);
        test_support::http_support::answer(
            request.basic_auth("admin", Some(test_support::secured::ROOT_PASSWORD)),
        )
        .await
    };

    for _ in 0..4 {
        produce("yes").await.is(202);
    }

    assert_eq!(produce("bad").await.error(400), "the broker's check refuses the message: it is bad");
    produce("panic").await.error(500);
    assert_eq!(check.0.lock().len(), 6);
    let got = narad.root(Method::GET, "/v1/topics/t/consume?wait=10s", &json!(null)).await.is(200).json();
    assert_eq!(got["headers"], json!({"sender": "admin"}));
    let metrics = narad.root(Method::GET, "/metrics", &json!(null)).await.text;
    assert!(metrics.contains(r#"narad_produce_rejections_total{topic="t",reason="check"} 2"#), "{metrics}");
    narad.stop().await;
}

#[tokio::test]
async fn a_queue_inside_a_program_has_the_check_too() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Builder::new().unwrap().message_check(ByPayload::default());
    let queue = builder.open(config(dir.path())).await.unwrap();
    queue.ensure_topic("t").await.unwrap();

    let refused = queue.session().producer("t").unwrap().produce(message("bad")).await;

    assert!(matches!(refused, Err(BrokerError::Refused(_))));
    queue.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_cannot_go_around_the_check_by_way_of_dead_letters() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path());
    secure(&mut config);
    let server = Builder::new().unwrap().message_check(ByPayload::default()).start(config).await.unwrap();
    let narad = Secured(Narad { server, client: test_support::clean_env::client(), dir });
    narad.root(Method::POST, "/v1/topics", &json!({"name": "strict"})).await.is(201);
    let grants = ["create", "produce"].map(|action| json!({"action": action, "patterns": ["*"]}));
    narad.user("writer", "a long password", json!(grants)).await;
    let create =
        async |topic| narad.ask("writer", "a long password", Method::POST, "/v1/topics", &topic).await;

    let refused = create(json!({"name": "own", "dead_letter": "strict"})).await.error(403);

    assert!(refused.contains("dead letters are not checked"), "{refused}");
    create(json!({"name": "dead"})).await.is(201);
    create(json!({"name": "own", "dead_letter": "dead"})).await.is(201);
    narad.stop().await;
}
