//! A partition's transactions go with it: through a hand-over, a move and a takeover. Markers find it from any node.

use narad_server::broker::{
    NewRecord, Outcome, PartitionId, RecordBatch, Sequence, Session, Topic, Transaction,
    internal::cluster::Order,
};
use serde_json::json;

use crate::{
    cluster::{
        restores::{back_up, restore},
        support::{
            NODES, calm, contents, create, kill, move_to, partition_at, shard_at, start,
            start_with_long_proofs, until,
        },
    },
    sim_cluster::{SimCluster, simulate},
};

fn transaction(producer: u64) -> Transaction {
    Transaction::new("a coordinator", producer, 0, 1)
}

/// Opens a transaction whose one record has the id of its producer.
async fn open(owner: &Session, partition: PartitionId, producer: u64) {
    let mut batch =
        RecordBatch::new(partition, vec![NewRecord::new(None, Some(producer.to_string().into()))]);
    batch.sequence = Some(Sequence::new(producer, 0, 0));
    batch.transaction = Some(transaction(producer));
    owner.appender().unwrap().begin("t", batch).await.unwrap().stored().await.unwrap();
}

async fn end(session: &Session, topic: &Topic, partition: PartitionId, producer: u64, outcome: Outcome) {
    session.end_transaction("t", topic.id, partition, &transaction(producer), outcome).await.unwrap();
}

/// Creates `t`. In its partition at node `b`, 1 is aborted, 2 is committed, and 3 to 5 are open.
async fn fill(cluster: &SimCluster) -> (Topic, PartitionId) {
    let other = cluster.session("c");
    let topic = create(&other, "t", json!({})).await;
    let partition = partition_at(cluster, &topic, "b");
    for producer in 1..=5 {
        open(&cluster.session("b"), partition, producer).await;
    }
    end(&other, &topic, partition, 1, Outcome::Abort).await;
    end(&other, &topic, partition, 2, Outcome::Commit).await;
    (topic, partition)
}

#[test]
fn tx_41_transactions_go_through_a_hand_over_a_move_and_a_takeover() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let (topic, partition) = fill(&cluster).await;
        let session = cluster.session("a");
        let shard = shard_at(&cluster, "b");

        for node in ["c", "b"] {
            session.order(Order::Place { shard, node: node.to_owned() }).await.unwrap();
            until("the shard is handed over", async || cluster.owners()[shard as usize] == node).await;
            assert_eq!(contents(&session, "t", partition).await, ["2"]);
        }
        end(&session, &topic, partition, 3, Outcome::Abort).await;
        cluster.settle().await;
        move_to(&cluster, "t", partition, "c").await;
        assert_eq!(contents(&session, "t", partition).await, ["2"]);
        end(&session, &topic, partition, 4, Outcome::Commit).await;
        assert_eq!(cluster.session("c").open_transactions_here().await.unwrap().len(), 1);
        assert_eq!(cluster.session("b").open_transactions_here().await.unwrap(), []);
        kill(&mut cluster, "c").await;

        assert_eq!(contents(&session, "t", partition).await, ["2", "4"]);
        end(&session, &topic, partition, 5, Outcome::Commit).await;
        assert_eq!(contents(&session, "t", partition).await, ["2", "4", "5"]);
    });
}

#[test]
fn tx_41_an_owner_that_has_not_noticed_its_takeover_confirms_no_marker() {
    simulate(async {
        let cluster = start_with_long_proofs().await;
        let (topic, partition) = fill(&cluster).await;
        let [new, old] = ["a", "b"].map(|node| cluster.session(node));
        cluster.nodes["b"].to_etcd.set_cut(true);
        cluster.etcd.expire("b");
        let is_owner = async |node| cluster.session(node).bounds_here("t", partition).await.is_ok();
        until("another node has taken over", async || is_owner("a").await || is_owner("c").await).await;

        old.end_transaction("t", topic.id, partition, &transaction(3), Outcome::Commit).await.unwrap_err();

        assert_eq!(contents(&new, "t", partition).await, ["2"]);
    });
}

#[test]
fn tx_42_a_topic_comes_back_from_the_backup_of_a_cluster_and_any_node_decides_what_is_unknown() {
    simulate(async {
        let cluster = start(calm()).await;
        let (topic, partition) = fill(&cluster).await;
        let session = cluster.session("c");
        end(&session, &topic, partition, 4, Outcome::Commit).await;
        back_up(&cluster).await;
        session.delete_topic(&topic).await.unwrap();
        end(&session, &topic, partition, 3, Outcome::Commit).await;

        restore(&cluster, None).await.unwrap();

        assert_eq!(contents(&session, "t", partition).await, ["2"]);
        session.decide_transaction("t", partition, 2.into(), Outcome::Abort).await.unwrap();
        assert_eq!(contents(&session, "t", partition).await, ["2", "4"]);
        for node in NODES {
            assert_eq!(cluster.session(node).restores().await.unwrap(), 0);
        }
    });
}
