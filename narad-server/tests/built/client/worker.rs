//! The worker settles each message as its handler says, keeps its leases, and stops in order.

use std::{future::pending, sync::Arc, time::Duration};

use narad_client::{Client, Error, ErrorKind, Failure, Message, Start, Worker};
use serde_json::Value;
use test_support::{http_support::Narad, real_broker::Broker};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle,
    time::timeout,
};

use super::{DEADLINE, broker_with, produce, stored, text, until};
use crate::proxy::{
    Proxy,
    Step::{Hold, LoseAnswer, Refuse},
};

const SHORT_LEASE: Duration = Duration::from_secs(1);

/// A handler that has begun. It waits until the test ends it.
struct Job {
    message: Message,
    end: oneshot::Sender<Result<(), Failure>>,
}

impl Job {
    fn end(self, result: Result<(), Failure>) {
        self.end.send(result).unwrap();
    }
}

/// A running worker for the topic `t`, whose handlers the test controls.
struct Working {
    jobs: mpsc::UnboundedReceiver<Job>,
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<Result<(), Error>>,
}

impl Working {
    /// The handler panics if the test drops its job.
    fn start(client: &Client, settings: impl FnOnce(Worker) -> Worker) -> Self {
        let (begun, jobs) = mpsc::unbounded_channel();
        let worker = client.worker("t", move |message| {
            let (end, ended) = oneshot::channel();
            _ = begun.send(Job { message, end });
            async move { ended.await.expect("the test makes this handler panic") }
        });
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(settings(worker).run_until(async { _ = stopped.await }));
        Self { jobs, stop: Some(stop), task }
    }

    async fn next(&mut self) -> Job {
        timeout(DEADLINE, self.jobs.recv()).await.unwrap().unwrap()
    }

    fn begin_stop(&mut self) {
        self.stop.take();
    }

    /// Also checks that no further handler has begun.
    async fn stop(mut self) {
        self.begin_stop();
        timeout(DEADLINE, self.task).await.unwrap().unwrap().unwrap();
        assert_eq!(self.jobs.try_recv().ok().map(|job| job.message), None);
    }
}

async fn lag(client: &Client) -> Value {
    client.topic("t").await.unwrap().get("partition_stats").unwrap()[0]["lag_messages"].clone()
}

/// Leases the next message of `t`, which must be there at once.
async fn consume(broker: &Narad) -> Value {
    broker.get("/v1/topics/t/consume").await.is(200).json()
}

#[tokio::test(flavor = "multi_thread")]
async fn handlers_run_at_once_and_their_acks_share_requests() {
    let (broker, client) = broker_with(|topic| topic).await;
    produce(&client, &["a"; 150]).await;
    let proxy = Proxy::start(broker.url("")).await;
    let gate = Arc::default();
    proxy.script("ack", [Hold(Arc::clone(&gate))]);
    let mut working = Working::start(&proxy.client(), |worker| worker.concurrency(5));

    let mut offsets = Vec::new();
    for _ in 0..30 {
        let mut jobs = Vec::new();
        for _ in 0..5 {
            jobs.push(working.next().await);
        }
        assert!(working.jobs.is_empty(), "more than five run");
        offsets.extend(jobs.iter().map(|job| job.message.offset));
        jobs.into_iter().for_each(|job| job.end(Ok(())));
    }
    gate.notify_one();
    working.stop().await;

    offsets.sort_unstable();
    assert_eq!(offsets, (0..150).collect::<Vec<_>>());
    assert_eq!(lag(&client).await, 0);
    assert!(proxy.asked("ack").iter().any(|asked| asked.body.matches(',').count() > 10), "no batch");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_outlasts_its_lease_although_a_renewal_hangs_and_one_fails() {
    let lease = Duration::from_secs(3);
    let (broker, client) = broker_with(|topic| topic.visibility_timeout(lease)).await;
    produce(&client, &["long"]).await;
    let proxy = Proxy::start(broker.url("")).await;
    proxy.script("extend=true", [Hold(Arc::default()), LoseAnswer]);
    let mut working = Working::start(&proxy.client(), |worker| worker);
    let job = working.next().await;

    broker.get("/v1/topics/t/consume?wait=4s").await.is(204);
    job.end(Ok(()));

    working.stop().await;
    assert_eq!(lag(&client).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_and_a_panic_bring_the_message_back_after_a_growing_delay() {
    let (broker, client) = broker_with(|topic| topic).await;
    produce(&client, &["a"]).await;
    let proxy = Proxy::start(broker.url("")).await;
    let ms = Duration::from_millis;
    let mut working = Working::start(&proxy.client(), |worker| worker.backoff(ms(10), ms(30)));

    working.next().await.end(Err("no".into()));
    drop(working.next().await);
    working.next().await.end(Err(std::io::Error::other("no").into()));
    working.next().await.end(Err(Failure::retry_after(ms(7))));
    let last = working.next().await;
    assert_eq!(last.message.deliveries, 5);
    last.end(Ok(()));
    working.stop().await;

    let mut asked = proxy.asked("retry_after");
    asked.sort_by_key(|asked| asked.arrived);
    let delays: Vec<&str> = asked.iter().map(|asked| asked.uri.rsplit('=').next().unwrap()).collect();
    assert_eq!(delays, ["10ms", "20ms", "30ms", "7ms"]);
    assert_eq!(lag(&client).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_message_moves_with_its_reason() {
    let (_broker, client) = broker_with(|topic| topic.dead_letter("dead")).await;
    produce(&client, &["bad"]).await;
    let mut working = Working::start(&client, |worker| worker);

    working.next().await.end(Err(Failure::reject(format!("a&b {}", "€".repeat(500)))));
    working.stop().await;

    let dead = stored(&client, "dead").await;
    assert_eq!(text(&dead[0]), "bad");
    assert_eq!(dead[0].header("narad-dead-reason"), Some(&*format!("a&b {}", "€".repeat(340))));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_dead_letter_topic_a_rejected_message_comes_again() {
    let (_broker, client) = broker_with(|topic| topic.visibility_timeout(2 * DEADLINE)).await;
    produce(&client, &["bad"]).await;
    let mut working = Working::start(&client, |worker| worker.backoff(Duration::ZERO, Duration::ZERO));

    working.next().await.end(Err(Failure::reject("no")));

    assert_eq!(working.next().await.message.deliveries, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_lease_is_no_error_and_its_message_comes_again() {
    let (broker, client) = broker_with(|topic| topic.visibility_timeout(SHORT_LEASE)).await;
    produce(&client, &["a"]).await;
    let proxy = Proxy::start(broker.url("")).await;
    proxy.script("extend=true", vec![Refuse(503); 1000]);
    let mut working = Working::start(&proxy.client(), |worker| worker.concurrency(1));
    let late = working.next().await;
    let taken = broker.get("/v1/topics/t/consume?wait=10s").await.is(200).json();
    proxy.pass_all_to(broker.url(""));

    late.end(Ok(()));

    let again = working.next().await;
    assert_eq!((&taken["deliveries"], again.message.deliveries), (&2.into(), 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_outlives_errors_of_a_proxy_and_a_crash_of_the_broker() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = Broker::start(dir.path()).await;
    broker.create_topic("t").await;
    let proxy = Proxy::start(broker.url()).await;
    let client = proxy.client();
    produce(&client, &["a"]).await;
    proxy.script("t?partition", [Refuse(502)]);
    proxy.script("consume", [Refuse(503), Refuse(504), Refuse(522)]);
    let mut working = Working::start(&client, |worker| worker);
    let cut_off = working.next().await;

    broker.kill();
    let broker = Broker::start(dir.path()).await;
    proxy.pass_all_to(broker.url());
    proxy.script("ack", [Refuse(521), LoseAnswer]);

    let again = working.next().await;
    assert_eq!(text(&again.message), "a");
    cut_off.end(Ok(()));
    again.end(Ok(()));
    until(async || lag(&client).await == 0).await;
    working.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_finishes_what_runs_and_gives_back_what_has_not_begun() {
    let (broker, client) = broker_with(|topic| topic).await;
    produce(&client, &["quick", "running", "taken ahead"]).await;
    let mut working = Working::start(&client, |worker| worker.concurrency(1));
    working.next().await.end(Ok(()));
    let running = working.next().await;

    working.begin_stop();
    let given_back = broker.get("/v1/topics/t/consume?wait=10s").await.is(200).json();
    assert!(!working.task.is_finished());
    running.end(Ok(()));
    working.stop().await;

    assert_eq!((&given_back["payload"], &given_back["deliveries"]), (&"taken ahead".into(), &1.into()));
    assert_eq!(lag(&client).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_waits_behind_a_long_job_goes_to_another_consumer() {
    let (broker, client) = broker_with(|topic| topic).await;
    produce(&client, &["quick", "long", "taken ahead"]).await;
    let mut working = Working::start(&client, |worker| worker.concurrency(1));
    working.next().await.end(Ok(()));

    let _long = working.next().await;

    let given_back = broker.get("/v1/topics/t/consume?wait=10s").await.is(200).json();
    assert_eq!((&given_back["payload"], &given_back["deliveries"]), (&"taken ahead".into(), &1.into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_that_outlasts_the_grace_is_cancelled_and_its_message_given_back() {
    let (broker, client) = broker_with(|topic| topic).await;
    produce(&client, &["endless"]).await;
    let mut working = Working::start(&client, |worker| worker.concurrency(1).grace(Duration::ZERO));
    let job = working.next().await;

    working.stop().await;

    assert!(job.end.is_closed(), "the worker has returned before its handler was dropped");
    assert_eq!(consume(&broker).await["deliveries"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_group_begins_at_its_start_and_leaves_the_default_group_alone() {
    let (broker, client) = broker_with(|topic| topic).await;
    produce(&client, &["old"]).await;
    let mut working = Working::start(&client, |worker| worker.concurrency(1).group("g", Start::Earliest));

    working.next().await.end(Ok(()));
    working.stop().await;

    assert_eq!(broker.get("/v1/topics/t/groups").await.json()["groups"][0]["lag_messages"], 0);
    assert_eq!(consume(&broker).await["payload"], "old");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_no_retry_mends_ends_the_worker_with_its_cause() {
    let (_broker, client) = broker_with(|topic| topic).await;
    let worker = |topic| client.worker(topic, |_| async { Ok(()) });

    for (worker, kind, cause) in [
        (worker("missing"), ErrorKind::NotFound, "missing"),
        (worker("t").group("a b", Start::Latest), ErrorKind::Invalid, "group"),
        (worker("t").lease(Duration::ZERO), ErrorKind::Invalid, "lease"),
        (worker("t").concurrency(0), ErrorKind::Invalid, "concurrency"),
    ] {
        let error = timeout(DEADLINE, worker.run_until(pending())).await.unwrap().unwrap_err();

        assert!(error.kind() == kind && error.to_string().contains(cause), "{error:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ack_that_hangs_is_repeated_before_a_stop_gives_up() {
    let (broker, client) = broker_with(|topic| topic).await;
    produce(&client, &["a", "b"]).await;
    let proxy = Proxy::start(broker.url("")).await;
    proxy.script("ack", [Hold(Arc::default())]);
    let mut working = Working::start(&proxy.client(), |worker| worker.concurrency(1));

    working.next().await.end(Ok(()));
    working.next().await.end(Ok(()));
    working.stop().await;

    assert_eq!(lag(&client).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_message_of_a_dead_worker_comes_again_after_the_workers_own_lease() {
    let (broker, client) = broker_with(|topic| topic.visibility_timeout(2 * DEADLINE)).await;
    produce(&client, &["a"]).await;
    let proxy = Proxy::start(broker.url("")).await;
    let mut working = Working::start(&proxy.client(), |worker| worker.concurrency(1).lease(SHORT_LEASE));
    let _job = working.next().await;
    until(async || !proxy.asked("extend=true").is_empty()).await;

    working.task.abort();

    assert_eq!(broker.get("/v1/topics/t/consume?wait=10s").await.is(200).json()["deliveries"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_on_a_repeated_message_would_hit_no_more_repeats_than_there_are_handlers() {
    let (broker, client) = broker_with(|topic| topic.visibility_timeout(DEADLINE * 10)).await;
    let leased = async || {
        let described = client.topic("t").await.unwrap();
        described.get("partition_stats").unwrap()[0]["leased_messages"].as_u64().unwrap()
    };
    produce(&client, &["a"; 80]).await;
    let mut handles = Vec::new();
    while handles.len() < 30 {
        let answer = broker.get("/v1/topics/t/consume?wait=10s").await.is(200).json();
        handles.push(answer["receipt_handle"].clone());
    }
    let mut working = Working::start(&client, |worker| worker.concurrency(2));
    // Quick jobs make the worker take messages ahead.
    for _ in 0..50 {
        working.next().await.end(Ok(()));
    }
    until(async || leased().await == 30).await;

    let body = serde_json::json!({ "receipt_handles": handles }).to_string();
    broker.post("/v1/topics/t/ack?extend=0", body).await.is(200);

    for _ in 0..30 {
        let job = working.next().await;
        assert_eq!(job.message.deliveries, 2);
        assert!(leased().await <= 2);
        job.end(Ok(()));
    }
    working.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_takes_nothing_ahead_if_a_message_has_only_one_delivery() {
    let (broker, client) = broker_with(|topic| topic.dead_letter("dead").max_deliveries(1)).await;
    produce(&client, &["a"; 20]).await;
    let proxy = Proxy::start(broker.url("")).await;
    let mut working = Working::start(&proxy.client(), |worker| worker.concurrency(1));

    for _ in 0..20 {
        working.next().await.end(Ok(()));
    }
    working.stop().await;

    let asked = proxy.asked("consume");
    assert!(asked.len() >= 20 && asked.iter().all(|asked| asked.uri.contains("max=1&")));
}
