//! The buckets of releases, served on a new machine.

use std::{
    ffi::OsStr,
    fs,
    time::{Duration, Instant},
};

use test_support::{clean_env, memory_store, real_broker::free_port, real_etcd::RealEtcd};
use tokio::task::block_in_place;

use super::{RELEASES, Stored, WITH_JOURNAL};

impl Stored {
    /// Unpacks a folder into a new store, which brokers get as their bucket.
    async fn upload(release: &str, folder: &str) -> Self {
        println!("{release} {folder}");
        let mut stored = Self::unpack(release, folder);
        let variables = memory_store::start().await.unwrap();
        let (client, mut entries) = (clean_env::client(), vec![stored.dir.clone()]);
        while let Some(entry) = entries.pop() {
            if entry.is_dir() {
                entries.extend(fs::read_dir(entry).unwrap().map(|entry| entry.unwrap().path()));
                continue;
            }
            let name = entry.strip_prefix(&stored.dir).unwrap().display();
            let put = client.put(format!("{}/bucket/{name}", variables["AWS_ENDPOINT_URL"]));
            put.body(fs::read(&entry).unwrap()).send().await.unwrap().error_for_status().unwrap();
        }
        stored.manifest.variables.extend(variables);
        stored.manifest.variables.insert("NARAD_BUCKET_URL".into(), "s3://bucket/narad".into());
        stored
    }

    /// Restores a backup to a new prefix, which brokers then get as their bucket.
    fn restore_to_new_bucket(&mut self, from: impl AsRef<OsStr>) {
        let (mut restore, url) = (clean_env::narad(), "s3://bucket/new");
        restore.envs(&self.manifest.variables).arg("restore").arg(from).args(["--bucket", url]);
        let restored = block_in_place(|| restore.output()).unwrap();
        assert!(restored.status.success(), "{restored:?}");
        self.manifest.variables.insert("NARAD_BUCKET_URL".into(), url.into());
        self.manifest.is_restored = true;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_of_a_release_is_served_whole_on_a_new_machine() {
    for release in &RELEASES[1..] {
        let stored = Stored::upload(release, "bucket").await;

        let served = stored.serve(&stored.scratch.path().join("empty")).await;

        served.assert_whole(false).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_a_release_is_restored_whole_to_a_bucket() {
    for release in &RELEASES[1..] {
        let mut stored = Stored::unpack(release, "backup");
        stored.manifest.variables.extend(memory_store::start().await.unwrap());

        stored.restore_to_new_bucket(stored.dir.clone());

        stored.serve(&stored.scratch.path().join("empty")).await.assert_whole(true).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_with_several_shards_is_restored_whole_to_a_bucket() {
    let backup = "s3://bucket/backup";
    for release in [RELEASES[2], RELEASES[WITH_JOURNAL]] {
        let mut stored = Stored::upload(release, "cluster").await;
        let served = stored.serve_with(&stored.scratch.path().join("first"), &["--take-over"]).await;
        served.run("/v1/backups", serde_json::json!({ "to": backup })).await;
        drop(served);

        stored.restore_to_new_bucket(backup);

        stored.serve(&stored.scratch.path().join("second")).await.assert_whole(true).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_broker_serves_the_cluster_of_a_release_whole() {
    for release in &RELEASES[2..] {
        let stored = Stored::upload(release, "cluster").await;

        let served = stored.serve_with(&stored.scratch.path().join("empty"), &["--take-over"]).await;

        served.assert_whole(false).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_serves_the_cluster_of_a_release_whole() {
    for release in &RELEASES[2..] {
        let Some(etcd) = RealEtcd::start(&[]).await else { return };
        let mut stored = Stored::upload(release, "cluster").await;
        let variables = [
            ("NARAD_CLUSTER_ETCD", etcd.url.clone()),
            ("NARAD_CLUSTER_ADDR", format!("127.0.0.1:{}", free_port())),
            ("NARAD_CLUSTER_ADVERTISE", "http://127.0.0.1".to_owned()),
            ("NARAD_CLUSTER_SECRET", "the secret of a new cluster".to_owned()),
            ("NARAD_CLUSTER_SHARDS", "3".to_owned()),
        ];
        stored.manifest.variables.extend(variables.map(|(name, value)| (name.to_owned(), value)));

        let served = stored.serve(&stored.scratch.path().join("empty")).await;

        // A node is ready before it has opened all shards.
        let began = Instant::now();
        while !served.degraded().await.is_empty() && began.elapsed() < Duration::from_secs(60) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        served.assert_whole(false).await;
    }
}
