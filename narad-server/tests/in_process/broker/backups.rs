//! Tests backup requests: permissions, the limit of one backup at a time, and a target that hangs.

use std::{path::Path, sync::Arc};

use narad_core::{
    internal::testkit::{CallKind, Fault, Gate},
    testkit::SimDisk,
};
use narad_server::broker::{
    Broker, BrokerError, Message, NewTopic,
    internal::backup::{BackupDir, BackupState, Manifest},
};
use reqwest::Method;
use serde_json::{Value, json};
use test_support::{http_support, secured::Secured};

use crate::broker::{
    session,
    simulated::{PATIENCE, open_broker},
};

/// Opens a broker on a simulated disk. Backups to `sim://` go to another one.
async fn open(target: &SimDisk) -> Broker {
    let config = http_support::config(Path::new("/data"));
    let broker = open_broker(Arc::new(SimDisk::new(1)), &config).await;
    let target = BackupDir { disk: Arc::new(target.clone()), dir: "/backup".into(), can_link: false };
    broker.set_backup_stores(move |_| Ok(target.clone()));
    broker
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_hangs_holds_up_nothing_but_the_next_backup() {
    let (target, gate) = (SimDisk::new(2), Gate::new());
    target.inject(Fault::hold(CallKind::Write, &gate));
    let broker = open(&target).await;
    let session = session(&broker);
    session.create_topic(NewTopic { name: "orders".to_owned(), ..NewTopic::default() }).await.unwrap();
    let begun = session.begin_backup("sim://one").await.unwrap();
    let arrived = gate.clone();
    tokio::task::spawn_blocking(move || arrived.wait_for(1)).await.unwrap();

    let message = Message { payload: "a message".into(), ..Message::default() };
    session.producer("orders").unwrap().produce(message).await.unwrap();
    let refused = session.begin_backup("sim://two").await.unwrap_err();
    assert!(matches!(&refused, BrokerError::BackupRuns(id) if *id == begun.id), "{refused}");
    assert_eq!(session.backups().unwrap()[0].state, BackupState::Running);

    gate.open();
    let state = || session.backups().unwrap().remove(0).state;
    tokio::time::timeout(PATIENCE, async {
        while state() == BackupState::Running {
            tokio::task::yield_now().await;
        }
    })
    .await
    .unwrap();
    assert!(matches!(state(), BackupState::Done { topics: 1, .. }), "{:?}", state());
    assert_eq!(Manifest::read(&target, Path::new("/backup")).unwrap().topics, ["orders"]);
    broker.close(PATIENCE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_backup_makes_way_for_the_next_although_its_target_hangs_and_leaves_no_files() {
    let (target, gate) = (SimDisk::new(2), Gate::new());
    target.inject(Fault::hold(CallKind::Write, &gate));
    let broker = open(&target).await;
    let session = session(&broker);
    let begun = session.begin_backup("sim://one").await.unwrap();
    let arrived = gate.clone();
    tokio::task::spawn_blocking(move || arrived.wait_for(1)).await.unwrap();

    let cancelled = session.cancel_backup(&begun.id).await.unwrap();

    assert_eq!(cancelled.state, BackupState::Failed { error: "it was cancelled".to_owned() });
    assert!(matches!(session.begin_backup("sim://one").await, Err(BrokerError::BackupRuns(_))));
    let next = session.begin_backup("/elsewhere").await.unwrap();
    until(|| session.backups().unwrap()[0].state != BackupState::Running).await;
    let ended = session.cancel_backup(&next.id).await.unwrap();
    assert!(matches!(ended.state, BackupState::Done { .. }), "{ended:?}");
    gate.open();
    until(|| target.paths().iter().all(|path| path.parent() != Some(Path::new("/backup")))).await;
    assert_eq!(session.backups().unwrap()[1].state, cancelled.state);
    assert!(matches!(session.cancel_backup("1").await, Err(BrokerError::NoBackup(_))));
    broker.close(PATIENCE).await.unwrap();
}

async fn until(holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, wait).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_closes_while_the_target_of_a_backup_hangs() {
    let (target, gate) = (SimDisk::new(2), Gate::new());
    target.inject(Fault::hold(CallKind::Write, &gate));
    let broker = open(&target).await;
    session(&broker).begin_backup("sim://one").await.unwrap();
    let arrived = gate.clone();
    tokio::task::spawn_blocking(move || arrived.wait_for(1)).await.unwrap();

    tokio::time::timeout(PATIENCE, broker.close(PATIENCE)).await.unwrap().unwrap();
    gate.open();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_admins_make_backups() {
    let narad = Secured::start().await;
    let body =
        json!({"username": "ann", "password": "p", "grants": [{"action": "consume", "patterns": ["*"]}]});
    narad.root(Method::POST, "/v1/users", &body).await.is(201);
    let to = json!({"to": narad.0.dir.path().parent().unwrap().join("never")});
    for (method, path, body) in [
        (Method::POST, "/v1/backups", &to),
        (Method::GET, "/v1/backups", &Value::Null),
        (Method::GET, "/v1/backups/1", &Value::Null),
        (Method::DELETE, "/v1/backups/1", &Value::Null),
    ] {
        narad.ask("ann", "p", method.clone(), path, body).await.error(403);
    }
    assert!(narad.root(Method::GET, "/v1/backups/1", &Value::Null).await.error(404).contains("no backup 1"));
    narad.stop().await;
}
