//! The built binary with a bucket that refuses or is silent: every lasting error has a name, and every wait a bound.

use std::time::Duration;

use futures_util::future::join_all;
use narad_bucket::testkit::{Limits, Right};
use test_support::{
    real_broker::{Broker, Client, free_port, serve},
    simulated_s3::{SimulatedS3, URL},
};
use tokio::task::spawn_blocking;

use crate::bucket_damage::start;

/// Checks that a start and `narad bucket check` both end with status 1 and say `cause`.
async fn assert_is_refused(store: &SimulatedS3, cause: &str) {
    let dir = tempfile::tempdir().unwrap();
    let (mut command, mut check) = (serve(dir.path()), test_support::clean_env::narad());
    store.give_to(&mut command).args(["--bucket", URL]);
    store.give_to(&mut check).args(["bucket", "check", URL]);

    let ended = spawn_blocking(|| Broker::spawn(command).err()).await.unwrap().expect("it has started");
    let checked = spawn_blocking(move || check.output().unwrap()).await.unwrap();

    assert!(ended.status.code() == Some(1) && ended.said.contains(cause), "{cause}: {ended:?}");
    let said = String::from_utf8_lossy(&checked.stderr);
    assert!(checked.status.code() == Some(1) && said.contains(cause), "{cause}: {checked:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lasting_error_ends_a_start_and_is_named() {
    let store = SimulatedS3::start(Duration::ZERO).await;
    for (status, code, cause) in [
        (301, "PermanentRedirect", "the region or the endpoint is wrong"),
        (400, "AuthorizationHeaderMalformed", "the region or the endpoint is wrong"),
        (400, "ExpiredToken", "has expired"),
        (403, "InvalidAccessKeyId", "the credentials are not valid"),
        (404, "NoSuchBucket", "there is no such bucket"),
    ] {
        store.refuse(Some((status, code)));
        assert_is_refused(&store, cause).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_right_ends_a_start_and_is_named() {
    let store = SimulatedS3::start(Duration::ZERO).await;
    for (right, action) in
        [(Right::Write, "write"), (Right::Read, "read"), (Right::List, "list"), (Right::Delete, "delete")]
    {
        let mut limits = Limits::of_a_cloud(Duration::ZERO);
        limits.denied.push(right);
        store.bucket.set_limits(limits);
        assert_is_refused(&store, &format!("cannot {action} objects: the bucket refuses, because a right"))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_broker_names_an_expired_token_and_goes_on_when_it_is_renewed() {
    let (store, dir) = (SimulatedS3::start(Duration::ZERO).await, tempfile::tempdir().unwrap());
    let broker = start(&store, dir.path()).await;
    broker.create_topic("orders").await;
    let client = broker.client("orders");

    store.refuse(Some((400, "ExpiredToken")));

    client.until_page_has("/readyz", "the token of the credentials has expired").await;
    store.refuse(None);
    client.produce_until_accepted("", "again", Duration::from_secs(30)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sh_06_every_kind_of_request_gets_an_answer_while_the_bucket_is_silent() {
    let store = SimulatedS3::start(Duration::ZERO).await;
    let (first_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let large: String = "x".repeat(1 << 20);
    let first = start(&store, first_dir.path()).await;
    first.create_topic("orders").await;
    // More than a segment. The next broker does not fetch the first one.
    for _ in 0..66 {
        first.client("orders").produce_until_accepted("?partition=0", &large, Duration::from_secs(30)).await;
    }
    assert!(first.terminate().await.success());
    let broker = start(&store, dir.path()).await;
    let mut client = broker.client("orders");
    client.http = test_support::clean_env::client_builder().timeout(Duration::from_secs(60)).build().unwrap();
    assert_eq!(client.produce("?partition=0", &large).await.status, 202);

    store.set_latency(Duration::from_secs(3600));
    let with_header =
        client.http.post(client.topic_url("/produce")).header("Narad-Header-Color", "red").body("1");
    let create = |name| {
        let mut creator = broker.client(name);
        creator.http = client.http.clone();
        async move { creator.create().await.status }
    };
    let (created, bulk, with_header, read, consume) = tokio::join!(
        join_all(["a", "b", "c", "d", "e", "f", "g", "h"].map(create)),
        client.produce("?partition=0", &large),
        with_header.send(),
        client.consume("?partition=0&offset=0&wait=1s"),
        client.consume("?partition=0&wait=1s"),
    );

    assert!(created.iter().all(|status| *status >= 500), "{created:?}");
    assert!(bulk.status >= 500 && bulk.body.contains("the bucket"), "{bulk:?}");
    assert!(with_header.unwrap().status().is_server_error());
    for answer in [read, consume] {
        assert!(
            answer.status == 503 && answer.retry_after && answer.body.contains("the bucket"),
            "{answer:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_messages_of_many_partitions_share_writes_to_the_bucket() {
    let (store, dir) = (SimulatedS3::start(Duration::ZERO).await, tempfile::tempdir().unwrap());
    let broker = start(&store, dir.path()).await;
    let client = broker.client("wide");
    let create =
        client.http.post(format!("{}/v1/topics", client.url)).body(r#"{"name":"wide","partitions":64}"#);
    assert_eq!(create.send().await.unwrap().status(), 201);
    let writes = async || client.metric("narad_bucket_writes_total").await.unwrap();
    let before = writes().await;
    store.set_latency(Duration::from_millis(50));

    let produce = async |partition| client.try_produce(&format!("?partition={partition}"), "first").await;
    assert_eq!(join_all((0..64).map(produce)).await, [Some(202); 64]);

    // A transaction of the metastore takes two.
    assert!(writes().await - before < 2 * 64, "{} writes", writes().await - before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_whose_program_was_upgraded_becomes_a_standby_that_serves_its_metrics() {
    let store = SimulatedS3::start(Duration::ZERO).await;
    // Beside the built program, because a link cannot cross file systems.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (program, metrics) = (dir.path().join("narad"), format!("127.0.0.1:{}", free_port()));
    let install = || std::fs::hard_link(env!("CARGO_BIN_EXE_narad"), &program).unwrap();
    install();
    let mut command = test_support::clean_env::command(&program);
    command.args(serve(&dir.path().join("old")).get_args()).args(["--bucket", URL]);
    store.give_to(&mut command).env("NARAD_HTTP_METRICS_ADDR", &metrics);
    let _old = Broker::spawn(command).unwrap();
    std::fs::remove_file(&program).unwrap();
    install();

    let _new = start(&store, &dir.path().join("new")).await;

    Client::new(format!("http://{metrics}"), "").until_page_has("/metrics", "narad_standby 1").await;
}
