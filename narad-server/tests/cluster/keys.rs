//! Nodes whose keys differ.
#![cfg(all(unix, feature = "codec-aead"))]

use std::io::Write;

use narad_server::broker::NewTopic;
use serde_json::json;
use tempfile::NamedTempFile;

use crate::{
    sim_cluster::SimCluster,
    support::{calm, create},
};

/// Gives the next nodes a default codec with one key for each of `letters`, numbered from 1.
fn use_keys(cluster: &mut SimCluster, letters: &[&str]) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    for (number, letter) in (1..).zip(letters) {
        writeln!(file, "{number}:{}A=", letter.repeat(42)).unwrap();
    }
    cluster.config.storage.codec = json!({"name": "aead", "keys": {"file": file.path()}});
    file
}

#[tokio::test(flavor = "multi_thread")]
async fn cl_16_no_topic_gets_two_keys_under_one_number() {
    let mut cluster = calm();
    let _right = use_keys(&mut cluster, &["A"]);
    cluster.start(&["a"]).await;
    let _wrong = use_keys(&mut cluster, &["B"]);
    cluster.start(&["b"]).await;
    cluster.settle().await;

    let new = NewTopic { name: "t".to_owned(), ..NewTopic::default() };
    let refusal = cluster.session("a").create_topic(new).await.unwrap_err().to_string();

    assert!(refusal.contains("nodes a and b have different keys"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn cl_16_a_node_joins_with_a_new_key_but_not_with_a_wrong_one() {
    let mut cluster = calm();
    let _old = use_keys(&mut cluster, &["A"]);
    cluster.start(&["a"]).await;
    cluster.settle().await;
    create(&cluster.session("a"), "t", json!({})).await;

    let _rotated = use_keys(&mut cluster, &["A", "B"]);
    cluster.start(&["b"]).await;
    cluster.settle().await;
    create(&cluster.session("b"), "u", json!({})).await;

    for (letters, why) in [(["C", "B"], "another key 1"), (["A", "C"], "another key 2")] {
        let _wrong = use_keys(&mut cluster, &letters);
        let refusal = cluster.join("c", "c").await.err().unwrap().to_string();
        assert!(refusal.contains(why), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cl_16_the_first_node_of_a_restart_is_refused_with_a_wrong_key() {
    let mut cluster = calm();
    cluster.options.shards = 1;
    let _right = use_keys(&mut cluster, &["A"]);
    cluster.start(&["a"]).await;
    cluster.settle().await;
    create(&cluster.session("a"), "t", json!({})).await;
    cluster.stop("a").await;

    let _wrong = use_keys(&mut cluster, &["B"]);
    let refusal = cluster.join("b", "b").await.err().unwrap().to_string();

    assert!(refusal.contains("wrong key"), "{refusal}");
}
