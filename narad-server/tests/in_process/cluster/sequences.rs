//! Batches with sequences are stored once, and only by the owner: across hand-overs, moves and takeovers.

use std::time::Duration;

use narad_server::broker::{
    Appended, BrokerError, Created, NewRecord, Offset, PartitionId, ReadFrom, ReadLimits, RecordBatch,
    Sequence, Session, internal::cluster::Order,
};
use serde_json::json;

use crate::{
    cluster::support::{
        NODES, calm, contents, create, move_to, partition_at, shard_at, start, start_with_long_proofs, until,
    },
    sim_cluster::{PATIENCE, SimCluster, simulate},
};

/// Appends the batch with this number. It has one record, whose payload is the number.
async fn append(session: &Session, partition: PartitionId, number: u32) -> Result<Appended, BrokerError> {
    let mut batch = RecordBatch::new(partition, vec![NewRecord::new(None, Some(number.to_string().into()))]);
    batch.sequence = Some(Sequence::new(7, 0, number));
    session.appender()?.begin("t", batch).await?.stored().await
}

/// Repeats a batch at each node in turn, until one has stored it.
async fn append_anywhere(cluster: &SimCluster, partition: PartitionId, number: u32) -> Appended {
    for node in cluster.nodes.keys().cycle().take(10_000) {
        match append(&cluster.session(node), partition, number).await {
            Ok(appended) => return appended,
            Err(error) => assert!(!matches!(error, BrokerError::OutOfSequence { .. }), "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("no node takes batch {number}");
}

fn is_elsewhere<T>(outcome: &Result<T, BrokerError>) -> bool {
    matches!(outcome, Err(BrokerError::NotOwner { .. } | BrokerError::Away(_) | BrokerError::Moved(_)))
}

#[test]
fn ka_81_only_the_owner_appends_and_reads() {
    simulate(async {
        let cluster = start(calm()).await;
        let other = cluster.session("c");
        let topic = create(&other, "t", json!({})).await;
        let [own, foreign] = ["c", "b"].map(|node| partition_at(&cluster, &topic, node));
        let from = [own, foreign].map(|partition| ReadFrom::new("t", partition, Offset::from(0)));

        let runs = other.read_here(&from, ReadLimits::new(1 << 20, PATIENCE)).await.unwrap();

        assert!(runs[0].is_ok() && is_elsewhere(&runs[1]), "{runs:?}");
        assert!(is_elsewhere(&append(&other, foreign, 0).await));
        assert!(is_elsewhere(&other.bounds_here("t", foreign).await));
        assert!(is_elsewhere(&other.find_created_here("t", foreign, Created::Last).await));
        assert!(!append(&cluster.session("b"), foreign, 0).await.unwrap().is_repeat);
    });
}

#[test]
fn ka_81_a_read_that_waits_hears_that_its_partition_has_left() {
    simulate(async {
        let cluster = start(calm()).await;
        let owner = cluster.session("b");
        let partition = partition_at(&cluster, &create(&owner, "t", json!({})).await, "b");
        let from = [ReadFrom::new("t", partition, Offset::ZERO)];
        let order = Order::Place { shard: shard_at(&cluster, "b"), node: "c".to_owned() };

        let (runs, ordered) =
            tokio::join!(owner.read_here(&from, ReadLimits::new(1 << 20, PATIENCE)), owner.order(order));

        ordered.unwrap();
        assert!(is_elsewhere(&runs.as_ref().unwrap()[0]), "{runs:?}");
    });
}

#[test]
fn ka_24_a_producer_goes_on_through_a_hand_over_a_move_and_a_takeover() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "b");
        let shard = shard_at(&cluster, "b");
        let count = std::cell::Cell::new(0_u32);
        let is_over = std::cell::Cell::new(false);
        let produce = async |cluster: &SimCluster| {
            // Each batch is sent twice, and the second time after its successor.
            let number = count.replace(count.get() + 1);
            assert_eq!(append_anywhere(cluster, partition, number).await.offsets.start, number.into());
            let repeat = append_anywhere(cluster, partition, number.saturating_sub(1)).await;
            assert!(repeat.is_repeat && repeat.offsets.start == number.saturating_sub(1).into());
        };
        let producing = async {
            while !is_over.get() {
                produce(&cluster).await;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let disturbing = async {
            for node in ["c", "b"] {
                session.order(Order::Place { shard, node: node.to_owned() }).await.unwrap();
                until("the shard is handed over", async || cluster.owners()[shard as usize] == node).await;
            }
            cluster.settle().await;
            move_to(&cluster, "t", partition, "c").await;
            is_over.set(true);
        };

        tokio::join!(producing, disturbing);
        produce(&cluster).await;
        cluster.kill("c");
        cluster.etcd.expire("c");
        produce(&cluster).await;

        let expected = Vec::from_iter((0..count.get()).map(|number| number.to_string()));
        assert_eq!(contents(&session, "t", partition).await, expected);
    });
}

#[test]
fn ka_80_an_owner_that_has_not_noticed_its_takeover_confirms_no_batch() {
    simulate(async {
        let cluster = start_with_long_proofs().await;
        let [new, old] = ["a", "b"].map(|node| cluster.session(node));
        let partition = partition_at(&cluster, &create(&new, "t", json!({})).await, "b");
        append(&old, partition, 0).await.unwrap();
        cluster.nodes["b"].to_etcd.set_cut(true);
        cluster.etcd.expire("b");
        until("a has taken over", async || new.bounds_here("t", partition).await.is_ok()).await;

        for _ in 0..2 {
            append(&old, partition, 1).await.unwrap_err();
        }

        assert!(append(&new, partition, 0).await.unwrap().is_repeat);
        assert!(!append(&new, partition, 1).await.unwrap().is_repeat);
        assert_eq!(contents(&new, "t", partition).await, ["0", "1"]);
    });
}

#[test]
fn ka_80_all_nodes_have_the_same_id_also_after_the_leader_is_gone() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let ask = async |node| cluster.session(node).broker_id().await.unwrap();

        let (first, second) = tokio::join!(ask(NODES[0]), ask(NODES[1]));
        cluster.kill("a");
        cluster.etcd.expire("a");
        cluster.start(&["a"]).await;
        cluster.settle().await;

        assert_eq!(first, second);
        for node in NODES {
            assert_eq!(cluster.session(node).broker_id().await.unwrap(), first);
        }
    });
}
