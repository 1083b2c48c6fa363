//! A custom broker keeps all its files on its own disk: alone, beside a bucket, and as a node.

use std::{env, path::Path, sync::Arc, time::Duration};

use narad_bucket::{BucketDisk, Local, Options};
use narad_core::{disk::Disk, internal::testkit::seed, testkit::SimDisk};
use narad_server::{
    broker::{Consume, Message, NewTopic},
    config::{self, Config, Overrides},
    security::Caller,
    serve::{Builder, ServeError, Server},
};
use object_store::memory::InMemory;
use serde_json::{Value, json};
use test_support::{
    clean_env, http_support,
    real_etcd::RealEtcd,
    simulated_s3::{SimulatedS3, URL},
};

/// Tells the child process that it has the variables of the store.
const IN_CHILD: &str = "OWN_DISK_TEST";

async fn start(disk: Arc<dyn Disk>, config: Config) -> Result<Server, ServeError> {
    Builder::new().unwrap().runtime(|runtime| runtime.disk = disk).start(config).await
}

/// Starts a broker, produces to each topic, consumes from it, and stops. Checks that the real directory stays empty.
async fn use_topics(disk: &SimDisk, config: Config, topics: &[(&str, Value)]) {
    let dir = config.storage.data_dir.clone();
    let server = start(Arc::new(disk.process()), config).await.unwrap();
    let session = server.broker().session(Caller::anybody());
    for (name, settings) in topics {
        if session.topic(name).await.is_err() {
            let settings = serde_json::from_value(settings.clone()).unwrap();
            session
                .create_topic(NewTopic { name: (*name).to_owned(), settings, ..NewTopic::default() })
                .await
                .unwrap();
        }
        let message = Message { payload: "m".into(), ..Message::default() };
        session.producer(name).unwrap().produce(message).await.unwrap();
        let request = Consume { wait: Duration::from_secs(60), ..Consume::default() };
        assert_eq!(session.consumer(name).unwrap().consume(request).await.unwrap().len(), 1);
    }
    server.shutdown().await.unwrap();
    disk.crash_process();

    assert!(!dir.exists());
    assert!(disk.paths().iter().any(|path| path.starts_with(&dir)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_broker_has_all_its_files_there() {
    let (dir, disk) = (tempfile::tempdir().unwrap(), SimDisk::new(seed()));
    let mut config = http_support::config(&dir.path().join("data"));
    config.security.enabled = true;

    use_topics(&disk, config.clone(), &[("t", json!({}))]).await;

    assert!(disk.contents(dir.path().join("data/admin-password")).is_some());
    disk.plant(dir.path().join("data/BUCKET"), "a copy");
    assert!(matches!(start(Arc::new(disk), config).await, Err(ServeError::IsCopy(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_with_a_replica_is_refused_beside_a_bucket() {
    let local = Local { disk: Arc::new(SimDisk::new(seed())), dir: "/data".into() };
    let disk =
        BucketDisk::open(local, Arc::new(InMemory::new()), &"p".into(), Options::default()).await.unwrap();
    let mut config = http_support::config(Path::new("/data"));
    config.bucket.url = Some("none://".to_owned());

    let refusal = start(Arc::new(disk), config).await.unwrap_err();

    assert!(refusal.to_string().contains("has a replica already"), "{refusal}");
}

/// The client of a bucket reads its endpoint from the environment, so the brokers run in a child process.
#[tokio::test(flavor = "multi_thread")]
async fn beside_a_bucket_and_in_a_cluster_it_has_the_local_files() {
    if env::var_os(IN_CHILD).is_none() {
        let store = SimulatedS3::start(Duration::ZERO).await;
        let mut child = clean_env::command(env::current_exe().unwrap());
        child.args(["--exact", "own_disk::beside_a_bucket_and_in_a_cluster_it_has_the_local_files"]);
        store.give_to(child.env(IN_CHILD, "1"));
        let ran = tokio::task::spawn_blocking(move || child.output()).await.unwrap().unwrap();
        let said = String::from_utf8_lossy(&ran.stdout);
        return assert!(said.contains("ok. 1 passed"), "{said}");
    }
    let (dir, disk) = (tempfile::tempdir().unwrap(), SimDisk::new(seed()));
    let config = |variables: &[(&str, &str)]| {
        let (addr, data_dir) = (Some("127.0.0.1:0".to_owned()), Some(dir.path().join("data")));
        let overrides =
            Overrides { dev: true, addr, data_dir, bucket: Some(URL.to_owned()), ..Overrides::default() };
        config::load(&overrides, variables.iter().map(|&(name, value)| (name.into(), value.into())))
            .unwrap()
            .0
    };

    use_topics(&disk, config(&[]), &[("t", json!({}))]).await;

    let Some(etcd) = RealEtcd::start(&[]).await else { return };
    let node = config(&[
        ("NARAD_CLUSTER_ETCD", &etcd.url),
        ("NARAD_CLUSTER_ADDR", "127.0.0.1:0"),
        ("NARAD_CLUSTER_ADVERTISE", "http://127.0.0.1:7942"),
        ("NARAD_CLUSTER_SECRET", "the secret of this cluster"),
        ("NARAD_CLUSTER_SHARDS", "2"),
    ]);
    let topics = [("wide", json!({"partitions": 8})), ("near", json!({"durability": "local"}))];
    use_topics(&disk, node, &topics).await;

    // A single broker opens the other shards itself.
    let mut single = config(&[]);
    single.take_over = true;
    use_topics(&disk, single, &topics).await;
}
