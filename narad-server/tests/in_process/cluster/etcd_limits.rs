//! An etcd that is full, and its limit of operations in one transaction.

use narad_cluster::{Coordinator, Write};
use narad_server::broker::internal::cluster::Order;
use tokio::time::sleep;

use crate::{
    cluster::support::{LEASE, calm, empty, epochs, is_degraded, series, shard_at, start, until},
    sim_cluster::simulate,
};

const REFUSES: &str = "etcd: no write for";

#[test]
fn an_idle_node_reports_a_full_etcd_and_the_takeover_follows_its_repair() {
    simulate(async {
        let mut cluster = start(empty()).await;
        let is_quiet =
            async |cluster: &_| series(cluster, "a").await.contains("narad_cluster_etcd_away_seconds 0\n");
        assert!(is_quiet(&cluster).await);

        cluster.etcd.set_full(true);

        until("a reports the refusal", async || is_degraded(&cluster, "a", REFUSES).await).await;
        let readiness = format!("{:?}", cluster.nodes["a"].broker.readiness().await);
        assert!(readiness.contains("database space exceeded"), "{readiness}");
        assert!(!is_quiet(&cluster).await);

        cluster.kill("c");
        until("the shard of c is free", async || cluster.owners().contains(&"-")).await;
        cluster.etcd.set_full(false);

        cluster.settle().await;
        assert!(is_quiet(&cluster).await);
    });
}

#[test]
fn no_shard_is_closed_for_a_hand_over_while_etcd_is_full() {
    simulate(async {
        let cluster = start(empty()).await;
        cluster.etcd.keep_leases();
        let (shard, before) = (shard_at(&cluster, "b") as usize, epochs(&cluster).await);
        cluster.etcd.set_full(true);
        until("b reports the refusal", async || is_degraded(&cluster, "b", REFUSES).await).await;

        // The drain gets in while b is cut off, so b sees no write succeed.
        cluster.nodes["b"].to_etcd.set_cut(true);
        cluster.etcd.set_full(false);
        cluster.session("a").order(Order::Drain("b".to_owned())).await.unwrap();
        cluster.etcd.set_full(true);
        cluster.nodes["b"].to_etcd.set_cut(false);
        sleep(LEASE * 2).await;

        assert_eq!(epochs(&cluster).await, before);
        cluster.etcd.set_full(false);
        until("b has given its shard away", async || !["b", "-"].contains(&cluster.owners()[shard])).await;
    });
}

#[test]
fn a_drain_forgets_more_places_than_one_transaction_holds() {
    simulate(async {
        let cluster = start(calm()).await;
        for hundred in 1..=3 {
            let place = |shard| Write::Put(format!("place/{}", hundred * 100 + shard), "b".to_owned(), 0);
            cluster.etcd.write(Vec::new(), (0..100).map(place).collect()).await.unwrap();
        }
        // An order also makes the node read the keys.
        cluster.session("a").order(Order::CancelDrain("b".to_owned())).await.unwrap();

        cluster.session("a").order(Order::Drain("b".to_owned())).await.unwrap();

        let entries = cluster.etcd.list().await.unwrap().entries;
        assert!(!entries.iter().any(|entry| entry.key.starts_with("place/")));
        cluster.settle().await;
        assert!(!cluster.owners().contains(&"b"));
    });
}
