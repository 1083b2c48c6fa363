//! Compacted topics in a cluster.

use std::sync::Arc;

use narad_compaction::ByKey;
use narad_core::plugin::{CompactionPolicy, NoConfig, PluginContext};
use narad_server::broker::{
    BrokerError, ErrorKind, Message, Offset, PartitionId, Session, TableChange, Topic, TopicEdit,
    default_plugins,
};
use serde_json::json;

use crate::{
    cluster::support::{NODES, calm, contents, create, message, start, start_patient, until},
    sim_cluster::{SimCluster, simulate},
};

pub(crate) async fn set_policy(session: &Session, topic: &Topic, policy: &str) -> Result<Topic, BrokerError> {
    let mut table = TableChange::default();
    table.set_compaction(Some(&policy.into()));
    session.update_table(topic, table, TopicEdit::default()).await
}

/// Sends a message of `ann`, then one of `bob`, to each partition.
async fn fill(session: &Session) {
    for partition in 0..3 {
        for key in ["ann", "bob"] {
            let message = Message { key: key.into(), ..message(key, Some(PartitionId(partition))) };
            session.producer("t").unwrap().produce(message).await.unwrap();
        }
    }
}

async fn assert_ann_is_erased(cluster: &SimCluster) {
    for session in cluster.nodes.keys().map(|node| cluster.session(node)) {
        for partition in (0..3).map(PartitionId) {
            assert_eq!(contents(&session, "t", partition).await, ["bob", ""]);
            let removed = session.consumer("t").unwrap().replay(partition, Offset::ZERO).await.unwrap_err();
            assert_eq!(removed.kind(), ErrorKind::Gone);
        }
    }
}

#[test]
fn cp_49_any_node_erases_a_key_and_no_takeover_brings_it_back() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let topic = create(&cluster.session("b"), "t", json!({})).await;
        fill(&cluster.session("b")).await;
        set_policy(&cluster.session("b"), &topic, "tombstones").await.unwrap();

        assert_eq!(cluster.session("c").erase(&topic, "ann".into()).await.unwrap().removed_records, 3);

        assert_ann_is_erased(&cluster).await;
        cluster.kill("b");
        cluster.etcd.expire("b");
        until("b is taken over", async || cluster.owners().iter().all(|owner| ["a", "c"].contains(owner)))
            .await;
        cluster.settle().await;
        assert_ann_is_erased(&cluster).await;
    });
}

#[test]
fn cp_49_a_key_is_erased_from_the_disks_of_nodes() {
    simulate(async {
        let cluster = start(calm()).await;
        let topic = create(&cluster.session("b"), "t", json!({"durability": "local"})).await;
        set_policy(&cluster.session("a"), &topic, "latest").await.unwrap();
        fill(&cluster.session("b")).await;

        cluster.session("c").erase(&topic, "ann".into()).await.unwrap();

        assert_ann_is_erased(&cluster).await;
    });
}

#[test]
fn cp_47_each_node_must_know_the_policy() {
    simulate(async {
        let mut cluster = calm();
        cluster.plugins = || {
            let mut registry = default_plugins().unwrap();
            let build = |NoConfig {}, _: &PluginContext<'_>| {
                Ok(Arc::new(ByKey::latest()) as Arc<dyn CompactionPolicy>)
            };
            registry.register(narad_core::origin!(), "custom", build).unwrap();
            registry
        };
        cluster.start(&NODES[..1]).await;
        cluster.start(&NODES[1..2]).await;
        cluster.plugins = || default_plugins().unwrap();
        cluster.start(&NODES[2..]).await;
        cluster.settle().await;
        let topic = create(&cluster.session("b"), "t", json!({})).await;

        let refused = set_policy(&cluster.session("b"), &topic, "custom").await.unwrap_err();

        assert!(
            refused.kind() == ErrorKind::Invalid && refused.to_string().contains("at node c"),
            "{refused}"
        );
        assert!(!cluster.session("b").topic("t").await.unwrap().is_compacted());
    });
}

#[test]
fn cp_47_a_node_that_does_not_answer_has_not_agreed() {
    simulate(async {
        let cluster = start_patient(calm()).await;
        let topic = create(&cluster.session("a"), "t", json!({})).await;
        cluster.nodes["c"].to_nodes.set_cut(true);

        let refused = set_policy(&cluster.session("a"), &topic, "latest").await.unwrap_err();

        assert!(
            refused.kind() == ErrorKind::Unavailable && refused.to_string().contains("node c"),
            "{refused}"
        );
    });
}
