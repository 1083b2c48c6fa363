//! Nodes whose keys differ or change.
#![cfg(all(unix, feature = "codec-aead"))]

use std::{collections::HashSet, io::Write, time::Duration};

use narad_server::broker::{NewTopic, TopicEdit};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::{
    cluster::support::{
        calm, contents, create, message, move_to, partition_at, shard_at, start, until, until_moved,
    },
    sim_cluster::{SimCluster, simulate},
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

fn edit(settings: Value) -> TopicEdit {
    TopicEdit { settings: serde_json::from_value(settings).unwrap(), ..TopicEdit::default() }
}

#[test]
fn cl_16_no_topic_gets_two_keys_under_one_number() {
    simulate(async {
        let mut cluster = calm();
        let _right = use_keys(&mut cluster, &["A"]);
        cluster.start(&["a"]).await;
        let _wrong = use_keys(&mut cluster, &["B"]);
        cluster.start(&["b"]).await;
        cluster.settle().await;

        let new = NewTopic { name: "t".to_owned(), ..NewTopic::default() };
        let refusal = cluster.session("a").create_topic(new).await.unwrap_err().to_string();

        assert!(refusal.contains("nodes a and b have different keys"), "{refusal}");
    });
}

#[test]
fn cl_16_a_node_joins_with_a_new_key_but_not_with_a_wrong_one() {
    simulate(async {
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
    });
}

#[test]
fn cl_16_the_first_node_of_a_restart_is_refused_with_a_wrong_key() {
    simulate(async {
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
    });
}

#[test]
fn cl_16_the_key_of_a_refused_change_leaves_its_number_free() {
    simulate(async {
        let mut cluster = calm();
        let [refused, rotated, _old] =
            [&["A", "B"][..], &["A", "C"], &["A"]].map(|keys| use_keys(&mut cluster, keys));
        let cluster = start(cluster).await;
        let session = cluster.session("a");
        let topic = create(&session, "t", json!({})).await;
        let to =
            |keys: &NamedTempFile| edit(json!({"codec": {"name": "aead", "keys": {"file": keys.path()}}}));

        session
            .update_topic(&topic, TopicEdit { schema: Some("no schema".into()), ..to(&refused) })
            .await
            .unwrap_err();

        session.update_topic(&topic, to(&rotated)).await.unwrap();
        let refusal = session.update_topic(&topic, to(&refused)).await.unwrap_err().to_string();
        assert!(refusal.contains("key 2"), "{refusal}");
    });
}

#[test]
fn cl_16_a_topic_gets_no_more_partitions_while_its_key_file_is_wrong() {
    simulate(async {
        let mut cluster = calm();
        let keys = use_keys(&mut cluster, &["A"]);
        let cluster = start(cluster).await;
        let session = cluster.session("a");
        let topic = create(&session, "t", json!({})).await;
        let grow_with = async |letter: &str| {
            write!(keys.reopen().unwrap(), "1:{}", letter.repeat(42)).unwrap();
            session.update_topic(&topic, edit(json!({"partitions": 4}))).await
        };

        let refusal = grow_with("B").await.unwrap_err().to_string();

        assert!(refusal.contains("key 1"), "{refusal}");
        grow_with("A").await.unwrap();
    });
}

#[test]
fn cl_19_a_partition_moves_after_its_dictionary_was_encrypted_again() {
    simulate(async {
        let mut cluster = calm();
        cluster.adjust = |store| {
            store.codec_maintenance = Duration::from_millis(50);
            // The codec sees small messages only when they are flushed, which each sweep does.
            store.sweep_interval = Duration::from_millis(50);
        };
        let keys = use_keys(&mut cluster, &["A", "B"]);
        let settings = |key: u32| {
            let keys = json!({"file": keys.path()});
            json!({"codec": {"name": "aead", "codec": "zstd-dict", "keys": keys, "active_key": key}})
        };
        let mut cluster = start(cluster).await;
        let session = cluster.session("a");
        let topic = create(&session, "t", settings(1)).await;
        let [first, second] = ["a", "b"].map(|node| partition_at(&cluster, &topic, node));
        move_to(&cluster, "t", first, "b").await;
        let send = async |partition| {
            let order = || json!({"order": rand::random::<u32>(), "state": "paid", "currency": "EUR", "note": "ring twice"});
            for _ in 0..20 {
                let batch = (0..2).map(|_| message(order(), Some(partition))).collect();
                session.producer("t").unwrap().produce_batch(batch).await.unwrap();
            }
        };
        let dictionaries = |node: &str| -> HashSet<_> {
            let paths = cluster.disks[node]
                .paths()
                .into_iter()
                .filter(|path| path.to_string_lossy().ends_with(".dict"));
            paths.filter_map(|path| cluster.disks[node].contents(path)).collect()
        };
        until("b has a dictionary", async || {
            send(second).await;
            !dictionaries("b").is_empty()
        })
        .await;
        move_to(&cluster, "t", first, "a").await;
        move_to(&cluster, "t", first, "c").await;
        assert!(!dictionaries("b").is_disjoint(&dictionaries("c")));
        let old = &dictionaries("b") | &dictionaries("c");
        session.update_topic(&topic, edit(settings(2))).await.unwrap();
        assert!(contents(&session, "t", first).await.is_empty());
        until("the copies are renewed, also without messages", async || {
            ["b", "c"].map(dictionaries).iter().all(|now| !now.is_empty() && now.is_disjoint(&old))
        })
        .await;
        assert!(dictionaries("b").is_disjoint(&dictionaries("c")), "the copies differ");
        let before = contents(&session, "t", second).await;

        move_to(&cluster, "t", second, "c").await;

        assert!(!before.is_empty() && contents(&session, "t", second).await.starts_with(&before));

        // The copy that stayed behind has key 1, which the shard's next owner lacks.
        let (left, session) = (shard_at(&cluster, "a"), cluster.session("c"));
        write!(keys.reopen().unwrap(), "3").unwrap();
        cluster.stop("a").await;
        cluster.settle().await;
        session.move_partition("t", first, left).await.unwrap();
        until_moved(&cluster, "t", first, left).await;
    });
}
