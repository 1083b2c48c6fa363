//! Of appends that expect the same offset, at most one wins, whichever nodes take them.

use futures_util::future::join_all;
use narad_server::broker::{BrokerError, PartitionId, Session};
use serde_json::json;

use crate::{
    cluster::support::{
        NODES, calm, contents, create, message, move_to, partition_at, start, start_with_long_proofs, until,
    },
    sim_cluster::{Point, simulate},
};

async fn append_at(
    session: &Session,
    partition: PartitionId,
    expected: u32,
    payload: &str,
) -> Result<(), BrokerError> {
    session.producer("t")?.append_at(partition, expected.into(), vec![message(payload, None)]).await.map(drop)
}

#[test]
fn cp_52_one_node_wins_and_the_others_hear_the_next_offset() {
    simulate(async {
        let cluster = start(calm()).await;
        let topic = create(&cluster.session("a"), "t", json!({})).await;
        let partition = partition_at(&cluster, &topic, "b");

        let append = async |node| append_at(&cluster.session(node), partition, 0, node).await;
        let outcomes = join_all(NODES.map(append)).await;

        let has_lost = |outcome: &&Result<(), _>| matches!(outcome, Err(BrokerError::WrongOffset { next, .. }) if next.get() == 1);
        assert_eq!(outcomes.iter().filter(has_lost).count(), 2, "{outcomes:?}");
        let winner = NODES[outcomes.iter().position(Result::is_ok).unwrap()];
        assert_eq!(contents(&cluster.session("c"), "t", partition).await, [winner]);
    });
}

#[test]
fn cp_52_an_owner_that_has_not_noticed_its_takeover_does_not_win_too() {
    simulate(async {
        let cluster = start_with_long_proofs().await;
        let (new, old) = (cluster.session("a"), cluster.session("b"));
        let partition = partition_at(&cluster, &create(&new, "t", json!({})).await, "b");
        append_at(&old, partition, 0, "before").await.unwrap();
        cluster.nodes["b"].to_etcd.set_cut(true);
        cluster.etcd.expire("b");
        until("a has taken over", async || !cluster.owners().contains(&"b")).await;

        assert!(matches!(append_at(&new, partition, 0, "again").await, Err(BrokerError::WrongOffset { .. })));
        append_at(&new, partition, 1, "new").await.unwrap();
        append_at(&old, partition, 1, "old").await.unwrap_err();

        assert_eq!(contents(&new, "t", partition).await, ["before", "new"]);
    });
}

#[test]
fn cp_52_the_condition_follows_a_partition_that_moves() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "b");
        let caught = cluster.snares.set(Point::Before("expected"));
        let overtake = async {
            let _held = caught.await;
            move_to(&cluster, "t", partition, "c").await;
            append_at(&session, partition, 0, "first").await.unwrap();
        };

        let (late, ()) = tokio::join!(append_at(&session, partition, 0, "late"), overtake);

        assert!(matches!(late, Err(BrokerError::WrongOffset { .. })), "{late:?}");
        assert_eq!(contents(&session, "t", partition).await, ["first"]);
    });
}
