//! Nodes that must not join, and topics that a cluster must not have.

use narad_cluster::{Coordinator, Error, Write};
use narad_core::{
    origin,
    plugin::{NoConfig, Registry},
};
use narad_server::broker::{NewTopic, default_plugins, internal::cluster::Order};
use serde_json::{from_value, json};

use crate::{
    cluster::support::{calm, create, empty, epochs, start, until},
    sim_cluster::{SimCluster, simulate},
};

fn with_another_plugin() -> Registry {
    let mut registry = default_plugins().unwrap();
    registry
        .retention(origin!(), "mine", |NoConfig {}, _| Ok(narad_retention::from_retention_ms(0)))
        .unwrap();
    registry
}

#[test]
fn cl_31_a_node_with_another_bucket_a_name_in_use_or_another_protocol_changes_nothing() {
    simulate(async {
        let mut cluster = start(empty()).await;
        cluster.etcd.keep_leases();
        // The members write their reports at any time.
        let keys = async |cluster: &SimCluster| {
            let entries = cluster.etcd.list().await.unwrap().entries;
            Vec::from_iter(entries.into_iter().filter(|entry| !entry.key.starts_with("report/")))
        };
        let before = keys(&cluster).await;

        assert!(
            matches!(cluster.join("b", "elsewhere").await, Err(Error::NameInUse { addr, .. }) if addr == "http://b")
        );
        let url = std::mem::replace(&mut cluster.options.bucket_url, "sim://other".to_owned());
        assert!(
            matches!(cluster.join("d", "d").await, Err(Error::OtherBucket { theirs, .. }) if theirs == url)
        );
        assert_eq!(keys(&cluster).await, before);

        cluster.options.bucket_url = url;
        for (theirs, protocols) in [("0.1.0", [1, 1]), ("9.0.0", [7, 8])] {
            let other = json!({"version": theirs, "protocols": protocols, "phase": "leaving"}).to_string();
            cluster.etcd.write(Vec::new(), vec![Write::Put("member/z".to_owned(), other, 0)]).await.unwrap();
            let joined = cluster.join("d", "d").await;
            assert!(matches!(joined, Err(Error::OtherVersion { version, .. }) if version == theirs));
        }
    });
}

#[test]
fn cl_31_a_node_with_another_etcd_or_that_cannot_be_called_takes_no_shard() {
    simulate(async {
        let mut cluster = empty();
        cluster.etcd.keep_leases();
        cluster.start(&["a"]).await;
        cluster.settle().await;
        let before = epochs(&cluster).await;

        let etcd = std::mem::take(&mut cluster.etcd);
        assert!(matches!(cluster.join("b", "b").await, Err(Error::OtherCluster { name, .. }) if name == "a"));
        cluster.etcd = etcd;
        cluster.advertises = |_| "a typo".to_owned();
        let refusal = cluster.join("b", "b").await.err().unwrap().to_string();
        assert!(refusal.contains("cannot call this node: connection refused at a typo"), "{refusal}");

        assert_eq!(epochs(&cluster).await, before);
    });
}

#[test]
fn a_node_whose_advertised_address_leads_to_another_node_does_not_join() {
    simulate(async {
        let mut cluster = calm();
        cluster.start(&["a"]).await;
        cluster.settle().await;
        let before = epochs(&cluster).await;

        cluster.advertises = |_| "a".to_owned();
        let same = cluster.join("b", "b").await.err().unwrap().to_string();
        cluster.advertises = |_| "A".to_owned();
        let spelled_otherwise = cluster.join("c", "c").await.err().unwrap().to_string();

        assert!(same.contains("node a has the address a already"), "{same}");
        assert!(spelled_otherwise.contains("another node answers at its address"), "{spelled_otherwise}");
        assert_eq!(epochs(&cluster).await, before);
    });
}

#[test]
fn a_new_node_waits_until_the_leader_finds_its_name_but_not_for_ever() {
    simulate(async {
        let mut cluster = empty();
        cluster.etcd.keep_leases();
        cluster.start(&["a"]).await;
        cluster.settle().await;
        let network = cluster.network.clone();

        network.set_unknown("b", true);
        let refusal = cluster.join("b", "b").await.err().unwrap().to_string();
        assert!(refusal.contains("does not find this node's name: cannot look up b"), "{refusal}");

        let publish = async {
            tokio::time::sleep(cluster.options.lease * 8).await;
            network.set_unknown("b", false);
        };
        let (joined, ()) = tokio::join!(cluster.join("b", "b"), publish);
        assert!(joined.is_ok());
    });
}

#[test]
fn cl_16_every_node_must_have_the_plugins_of_every_topic() {
    simulate(async {
        let mut cluster = calm();
        let stock = std::mem::replace(&mut cluster.plugins, with_another_plugin);
        cluster.start(&["a"]).await;
        cluster.plugins = stock;
        cluster.start(&["b"]).await;
        cluster.settle().await;
        let new = |settings| NewTopic {
            name: "t".to_owned(),
            settings: from_value(settings).unwrap(),
            ..NewTopic::default()
        };

        let session = cluster.session("a");
        let refusal = session.create_topic(new(json!({"retention": "mine"}))).await.unwrap_err().to_string();
        assert!(refusal.contains("at node b") && refusal.contains("mine"), "{refusal}");

        cluster.stop("b").await;
        cluster.settle().await;
        create(&session, "t", json!({"retention": "mine"})).await;
        let refusal = cluster.join("b", "b").await.err().unwrap().to_string();
        assert!(refusal.contains("topic t") && refusal.contains("mine"), "{refusal}");
        cluster.settle().await;
        assert_eq!(cluster.owners(), ["a"; 3]);
        let refusal = session.order(Order::Drain("a".to_owned())).await.unwrap_err().to_string();
        assert_eq!(refusal, "no other node can take the shards of a");
    });
}

#[cfg(all(unix, feature = "codec-aead"))]
#[test]
fn cl_16_a_node_without_the_keys_of_a_topic_does_not_join() {
    simulate(async {
        use std::io::Write as _;

        let mut cluster = calm();
        cluster.start(&["a"]).await;
        cluster.settle().await;
        let mut keys = tempfile::NamedTempFile::new().unwrap();
        write!(keys, "1:{}=", "A".repeat(43)).unwrap();
        let file = keys.path().to_str().unwrap().to_owned();
        create(&cluster.session("a"), "t", json!({"codec": {"name": "aead", "keys": {"file": file}}})).await;
        drop(keys);

        let refusal = cluster.join("b", "b").await.err().unwrap().to_string();

        assert!(refusal.contains("topic t") && refusal.contains(&file), "{refusal}");
        assert_eq!(cluster.owners(), ["a"; 3]);
    });
}

#[test]
fn cl_31_a_node_joins_a_later_version_that_also_speaks_its_protocol() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let later = json!({"version": "9.0.0", "protocols": [1, 8], "phase": "leaving", "new field": 1});
        cluster
            .etcd
            .write(Vec::new(), vec![Write::Put("member/z".to_owned(), later.to_string(), 0)])
            .await
            .unwrap();

        cluster.start(&["d"]).await;

        assert_eq!(&*cluster.nodes["d"].broker.cluster().unwrap().member("z").unwrap().version, "9.0.0");
    });
}

#[test]
fn a_node_with_the_same_url_in_another_store_is_refused_and_writes_nothing() {
    simulate(async {
        let (mut cluster, mut other) = (calm(), calm());
        tokio::join!(cluster.start(&["a", "b"]), other.start(&["z"]));

        cluster.bucket = other.bucket.clone();
        assert!(matches!(cluster.join("c", "c").await, Err(Error::OtherStore { .. })));
        cluster.bucket = empty().bucket;
        let refusal = cluster.join("c", "c").await.err().unwrap().to_string();

        assert!(refusal.contains("endpoint") && refusal.contains("a new cluster.name"), "{refusal}");
        assert_eq!(cluster.bucket.written_bytes(), 0);
    });
}

#[test]
fn cl_23_a_node_in_another_store_is_refused_even_if_it_reaches_an_empty_etcd_first() {
    simulate(async {
        let mut cluster = calm();
        cluster.start(&["a"]).await;
        cluster.settle().await;
        cluster.nodes["a"].to_etcd.set_cut(true);
        cluster.etcd.wipe();
        (cluster.bucket, cluster.options.lease) = (empty().bucket, crate::sim_cluster::PATIENCE);

        let (joined, ()) = tokio::join!(cluster.join("b", "b"), async {
            until("b has written its keys", async || !cluster.etcd.list().await.unwrap().entries.is_empty())
                .await;
            cluster.nodes["a"].to_etcd.set_cut(false);
        });

        assert!(matches!(joined, Err(Error::OtherStore { .. })));
        cluster.settle().await;
    });
}

#[test]
fn only_a_node_that_is_let_in_raises_the_number_of_shards() {
    simulate(async {
        let mut cluster = calm();
        let stock = std::mem::replace(&mut cluster.plugins, with_another_plugin);
        cluster.start(&["a"]).await;
        cluster.settle().await;
        create(&cluster.session("a"), "t", json!({"retention": "mine"})).await;

        (cluster.plugins, cluster.options.shards) = (stock, 12);
        assert!(cluster.join("b", "b").await.is_err());
        (cluster.plugins, cluster.options.shards) = (with_another_plugin, 4);
        cluster.start(&["b"]).await;

        until("there are more shards", async || cluster.owners().len() > 3).await;
        assert_eq!(cluster.owners().len(), 4);
    });
}
