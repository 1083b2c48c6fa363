//! The keys and the producers of a topic, across nodes and in a restored copy.

use futures_util::future::join_all;
use narad_server::broker::{Appended, BrokerError, Message, NewRecord, PartitionId, RecordBatch, Sequence};
use serde_json::json;

use crate::{
    cluster::{
        restores::{back_up, restore},
        support::{NODES, calm, contents, create, kill, partition_at, start, until},
    },
    sim_cluster::{SimCluster, simulate},
};

/// Appends a record at the owner of its partition. Its payload is its key.
async fn append(
    cluster: &SimCluster,
    topic: &str,
    partition: PartitionId,
    key: &str,
    sequence: Option<Sequence>,
) -> Result<Appended, BrokerError> {
    let topic = cluster.session("b").topic(topic).await?;
    let session = cluster.session(cluster.owners()[topic.shard_of(partition) as usize]);
    let key = Some(key.to_owned().into());
    let mut batch = RecordBatch::new(partition, vec![NewRecord::new(key.clone(), key)]);
    batch.sequence = sequence;
    session.appender()?.begin(&topic.name, batch).await?.stored().await
}

#[test]
fn first_writes_of_a_key_at_different_nodes_agree_on_its_partition() {
    simulate(async {
        let cluster = start(calm()).await;
        for named in (0..3).map(PartitionId) {
            let name = format!("t{named}");
            create(&cluster.session("a"), &name, json!({"ordered": true})).await;
            let by_key = NODES.map(async |node| {
                let message = Message { key: "k".into(), payload: "k".into(), ..Message::default() };
                cluster.session(node).producer(&name).unwrap().produce(message).await.is_ok()
            });

            let (appended, produced) =
                tokio::join!(append(&cluster, &name, named, "k", None), join_all(by_key));

            let accepted = usize::from(appended.is_ok()) + produced.iter().filter(|&&is_ok| is_ok).count();
            let session = cluster.session("b");
            let counts = async || {
                let counts = (0..3)
                    .map(async |partition| contents(&session, &name, PartitionId(partition)).await.len());
                join_all(counts).await
            };
            until("all have arrived", async || counts().await.iter().sum::<usize>() == accepted).await;
            assert!(accepted > 0 && counts().await.contains(&accepted), "{:?}", counts().await);
        }
    });
}

#[test]
fn a_purge_keeps_the_hash_while_any_node_runs_a_write_of_keys() {
    simulate(async {
        let cluster = start(calm()).await;
        for node in NODES {
            let admin = cluster.session("b");
            let topic = create(&admin, node, json!({"ordered": true, "partitions": 3})).await;
            // Java's client has this key in partition 1.
            append(&cluster, node, PartitionId(0), "key-0", None).await.unwrap();
            let hash = async || admin.key_hash(&admin.topic(node).await.unwrap());
            let owner = cluster.session(cluster.owners()[topic.shard_of(PartitionId(0)) as usize]);
            let batch = RecordBatch::new(PartitionId(0), vec![NewRecord::new(Some("key-0".into()), None)]);
            let appender = owner.appender().unwrap();
            let running = appender.begin(node, batch).await.unwrap();

            admin.purge_topic(&topic, false).await.unwrap();
            let meanwhile = hash().await;
            running.stored().await.unwrap();
            admin.purge_topic(&topic, false).await.unwrap();

            assert_eq!((meanwhile, hash().await), (Some("crc32"), Some("murmur2")));
            append(&cluster, node, PartitionId(1), "key-0", None).await.unwrap();
        }
    });
}

#[test]
fn in_05_neither_a_copy_nor_the_restored_topic_takes_a_new_batch_for_a_repeat() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let topic = create(&cluster.session("a"), "t", json!({})).await;
        let partition = partition_at(&cluster, &topic, "b");
        let first = Some(Sequence::new(7, 0, 0));
        append(&cluster, "t", partition, "old", first).await.unwrap();
        back_up(&cluster).await;
        cluster.session("a").delete_topic(&topic).await.unwrap();

        restore(&cluster, Some("copy")).await.unwrap();
        restore(&cluster, None).await.unwrap();

        // Both have a new id, so a producer may count from 0 again.
        assert!(!append(&cluster, "t", partition, "new", first).await.unwrap().is_repeat);
        assert!(!append(&cluster, "copy", partition, "new", first).await.unwrap().is_repeat);
        kill(&mut cluster, "a").await;
        assert!(append(&cluster, "copy", partition, "new", first).await.unwrap().is_repeat);
        assert_eq!(contents(&cluster.session("b"), "copy", partition).await, ["old", "new"]);
    });
}
