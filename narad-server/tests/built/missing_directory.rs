//! SH-03 with the built binary: a topic's directory is missing, then it returns, or its loss is accepted on the command
//! line.

use std::{fs, process::Output};

use test_support::real_broker::Broker;

fn accept_loss(broker: &Broker, json: &[&str]) -> Output {
    let mut command = test_support::clean_env::narad();
    command.env("NARAD_ADDR", broker.url()).args(["topic", "accept-loss", "t"]).args(json);
    command.output().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn sh_03_a_topic_that_lost_its_directory_waits_for_it_or_for_an_accepted_loss() {
    let dir = tempfile::tempdir().unwrap();
    let (home, elsewhere) = (dir.path().join("topics/t"), dir.path().join("elsewhere"));
    let mut broker = Broker::start(dir.path()).await;
    broker.create_topic("t").await;
    let client = broker.client("t");
    for partition in 0..3 {
        assert_eq!(client.produce(&format!("?partition={partition}"), "old").await.status, 202);
    }
    broker.kill();
    fs::rename(&home, &elsewhere).unwrap();

    let broker = Broker::start(dir.path()).await;

    let client = broker.client("t");
    for answer in [client.produce("", "x").await, client.consume("").await] {
        assert_eq!((answer.status, answer.retry_after), (503, true), "{answer:?}");
    }
    assert!(client.get("/readyz").await.body.contains("t/0: "));
    fs::rename(&elsewhere, &home).unwrap();
    assert_eq!(client.drain().await, ["old"; 3]);
    assert!(broker.terminate().await.success());
    fs::remove_dir_all(&home).unwrap();

    let broker = Broker::start(dir.path()).await;
    let accepted = accept_loss(&broker, &[]);
    let again = accept_loss(&broker, &["--json"]);

    assert!(accepted.status.success() && again.status.success(), "{accepted:?} {again:?}");
    assert!(String::from_utf8_lossy(&accepted.stdout).starts_with("accepted any loss in t: "));
    assert!(String::from_utf8_lossy(&again.stdout).starts_with('{'));
    let client = broker.client("t");
    assert_eq!(client.produce("?partition=0", "new").await.status, 202);
    client.settled().await;
    assert!(broker.terminate().await.success());
    let broker = Broker::start(dir.path()).await;
    let found = broker.client("t").consume("?partition=0").await;
    assert!(found.body.contains("\"offset\":4294967296"), "{found:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_33_messages_in_the_journal_wait_for_a_missing_partition() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = Broker::start(dir.path()).await;
    broker.create_topic("t").await;
    let client = broker.client("t");
    for payload in ["a", "b", "c"] {
        assert_eq!(client.produce("?partition=0", payload).await.status, 202);
    }
    broker.kill();
    fs::remove_dir_all(dir.path().join("topics/t/p00000")).unwrap();

    let broker = Broker::start(dir.path()).await;

    let client = broker.client("t");
    assert_eq!(client.consume("?partition=0").await.status, 503);
    assert_eq!(client.metric("narad_ingress_dispatch_backlog_records").await, Some(3));
    assert!(accept_loss(&broker, &[]).status.success());
    client.settled().await;
    assert_eq!(client.drain().await, ["a", "b", "c"]);
}
