//! Moves that meet a dead node, a takeover or a late call, at each of their steps.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use narad_core::internal::testkit::{CallKind, Fault, Gate};
use narad_server::broker::{
    Consume, Consumer, Delivery, GroupStart, IdempotencyKey, PartitionId, Session, Settle,
};
use serde_json::json;

use crate::{
    cluster::support::{
        calm, contents, create, message, partition_at, payload, produce, request, shard_at, start,
        start_with_long_proofs, until, until_moved,
    },
    sim_cluster::{
        PATIENCE, Point,
        Point::{After, Before},
        SimCluster, simulate, sleep_really,
    },
};

/// The steps at which the target calls the source.
const AT_THE_SOURCE: [Point; 3] = [After("move_read"), Before("move_freeze"), After("move_freeze")];
/// The steps at which it calls the leader.
const AT_THE_LEADER: [Point; 3] = [Before("Switch"), Before("Finish"), After("Finish")];
/// Longer than an ack takes to reach the bucket.
const ACKS_ARE_DURABLE: Duration = Duration::from_secs(3);

/// A partition with one acked message and one that waits, for the default group and for a named one.
struct Scene {
    cluster: SimCluster,
    partition: PartitionId,
    to: u32,
    accepted: Vec<&'static str>,
}

fn consumers(session: &Session) -> [Consumer<'_>; 2] {
    [session.consumer("t").unwrap(), session.consumer("t").unwrap().in_group("g", GroupStart::Earliest)]
}

/// Waits for messages. On a slow machine, a node can be without proof of its ownership for a moment.
async fn next(consumer: &Consumer<'_>, partition: PartitionId) -> Vec<Delivery> {
    let (request, begun) = (Consume { partition: Some(partition), ..request(PATIENCE) }, Instant::now());
    loop {
        match consumer.consume(request).await {
            Ok(deliveries) if !deliveries.is_empty() => return deliveries,
            other => assert!(begun.elapsed() < PATIENCE, "no message comes: {other:?}"),
        }
    }
}

impl Scene {
    async fn new(from: &str, to: &str) -> Self {
        Self::on(start(calm()).await, from, to).await
    }

    async fn on(cluster: SimCluster, from: &str, to: &str) -> Self {
        let session = cluster.session("a");
        let partition = partition_at(
            &cluster,
            &create(&session, "t", json!({"visibility_timeout_ms": 600_000})).await,
            from,
        );
        produce(&session, "acked", Some(partition)).await.unwrap();
        for consumer in consumers(&session) {
            let receipt = next(&consumer, partition).await[0].receipt;
            until("the ack is taken", async || consumer.settle(receipt, Settle::Ack).await.is_ok()).await;
        }
        produce(&session, "waits", Some(partition)).await.unwrap();
        sleep_really(ACKS_ARE_DURABLE).await;
        Self { to: shard_at(&cluster, to), cluster, partition, accepted: vec!["acked", "waits"] }
    }

    fn session(&self) -> Session {
        self.cluster.session(self.cluster.nodes.keys().next().unwrap())
    }

    /// Orders the move, and holds it at `point` until the result is dropped.
    async fn move_until(&self, point: Point) -> impl Sized + use<> {
        let caught = self.cluster.snares.set(point);
        self.session().move_partition("t", self.partition, self.to).await.unwrap();
        caught.await
    }

    /// Kills a node, and lets the others know.
    fn kill(&mut self, node: &'static str) {
        self.cluster.kill(node);
        self.cluster.etcd.expire(node);
    }

    async fn produce(&mut self, text: &'static str) {
        let (session, partition) = (self.session(), Some(self.partition));
        let key = || IdempotencyKey::new(text, []).unwrap();
        let send = async || {
            let producer = session.producer("t").unwrap().idempotent(key());
            producer.produce(message(text, partition)).await.is_ok()
        };
        until("the partition takes a message", send).await;
        self.accepted.push(text);
    }

    /// Checks that the move ends, that each message has one offset, and that each group gets all but the acked one.
    async fn check(mut self, case: &str) {
        until_moved(&self.cluster, "t", self.partition, self.to).await;
        self.produce("after").await;
        let session = self.session();
        for consumer in consumers(&session) {
            let mut got = Vec::new();
            while got.last().is_none_or(|last| last != "after") {
                got.extend(next(&consumer, self.partition).await.iter().map(payload));
            }
            assert_eq!(got, self.accepted[1..], "{case}");
        }
        assert_eq!(contents(&session, "t", self.partition).await, self.accepted, "{case}");
    }
}

/// Moves a partition between the shards of two nodes, and kills `victim` at each of `points`. `a` is the leader.
async fn kill_at_each(points: &[Point], (from, to): (&str, &str), victim: &'static str) {
    let case = async |&point: &Point| {
        let mut scene = Scene::new(from, to).await;
        let held = scene.move_until(point).await;
        scene.kill(victim);
        if victim == from && !matches!(point, After("Finish")) {
            // The new owner of the source takes a message that the target's copy lacks.
            scene.produce("during").await;
        }
        drop(held);
        scene.check(&format!("from {from} to {to}, {victim} dies {point:?}")).await;
    };
    join_all(points.iter().map(case)).await;
}

#[test]
fn cl_19_the_source_may_die_at_each_step() {
    simulate(async {
        kill_at_each(&[AT_THE_SOURCE, AT_THE_LEADER].concat(), ("b", "c"), "b").await;
    });
}

#[test]
fn cl_19_the_target_may_die_at_each_step() {
    simulate(async {
        kill_at_each(&[AT_THE_SOURCE, AT_THE_LEADER].concat(), ("b", "c"), "c").await;
    });
}

#[test]
fn cl_19_the_leader_may_die_at_each_step() {
    simulate(async {
        kill_at_each(&[AT_THE_SOURCE, AT_THE_LEADER].concat(), ("b", "c"), "a").await;
    });
}

#[test]
fn cl_19_a_leader_that_is_the_source_may_die_at_each_step() {
    simulate(async {
        kill_at_each(&[AT_THE_SOURCE, AT_THE_LEADER].concat(), ("a", "c"), "a").await;
    });
}

#[test]
fn cl_19_a_leader_that_is_the_target_may_die_at_each_step() {
    simulate(async {
        kill_at_each(&AT_THE_SOURCE, ("b", "a"), "a").await;
    });
}

#[test]
fn cl_19_either_shard_may_be_handed_over_in_the_switch() {
    simulate(async {
        let case = async |node: &'static str| {
            let mut scene = Scene::new("b", "c").await;
            let held = scene.move_until(Before("Finish")).await;
            scene.cluster.stop(node).await;
            scene.produce("during").await;
            drop(held);
            scene.check(&format!("{node} stops")).await;
        };
        join_all(["b", "c"].map(case)).await;
    });
}

#[test]
fn cl_19_a_source_that_gives_up_serves_again_only_after_the_leader_has_ended_the_switch() {
    simulate(async {
        let mut scene = Scene::new("b", "c").await;
        let late = scene.move_until(Before("Finish")).await;

        scene.produce("during").await;
        drop(late);

        scene.check("the last step comes late").await;
    });
}

#[test]
fn cl_19_a_target_that_is_taken_over_and_lives_on_changes_no_place() {
    simulate(async {
        let mut scene = Scene::new("b", "c").await;
        let late = scene.move_until(Before("Finish")).await;
        scene.cluster.nodes["c"].to_etcd.set_cut(true);
        scene.cluster.etcd.expire("c");

        scene.produce("during").await;
        drop(late);
        scene.cluster.nodes["c"].to_etcd.set_cut(false);

        scene.check("the old target goes on").await;
    });
}

/// Fails without the `seal` of the source.
#[test]
fn cl_19_a_source_that_was_taken_over_before_the_switch_gives_no_partition_away() {
    simulate(async {
        let mut scene = Scene::on(start_with_long_proofs().await, "b", "c").await;
        let copied = scene.move_until(Before("NoChanges")).await;
        // Neither the source nor the target hears of the takeover.
        for node in ["b", "c"] {
            scene.cluster.nodes[node].to_etcd.set_cut(true);
        }
        scene.cluster.etcd.expire("b");
        until("a has taken the source over", async || !scene.cluster.owners().contains(&"b")).await;
        scene.produce("during").await;

        let frozen = scene.cluster.snares.set(After("move_freeze"));
        drop(copied);
        drop(frozen.await);

        let session = scene.session();
        until("the attempt ends", async || {
            session.moves().await.unwrap().iter().all(|one| one.error.is_some())
        })
        .await;
        assert_ne!(session.topic("t").await.unwrap().shard_of(scene.partition), scene.to);
        scene.kill("b");
        scene.cluster.nodes["c"].to_etcd.set_cut(false);
        scene.check("the old source answers").await;
    });
}

/// Fails without the `seal` of the target.
#[test]
fn cl_19_the_bucket_has_the_partition_in_its_new_shard_before_the_place_changes() {
    simulate(async {
        let mut cluster = calm();
        cluster.start(&["a"]).await;
        cluster.start(&["b"]).await;
        // The bucket gets the changes of the target late, unless it waits for them.
        cluster.options.bucket.write_interval = Duration::from_millis(500);
        cluster.start(&["c"]).await;
        cluster.settle().await;
        let mut scene = Scene::on(cluster, "b", "c").await;

        let finished = scene.move_until(After("Finish")).await;
        scene.kill("c");
        drop(finished);

        scene.check("the target dies at once").await;
    });
}

#[test]
fn cl_19_a_new_leader_ends_the_switch_of_shard_0_before_it_serves() {
    simulate(async {
        let mut scene = Scene::new("a", "c").await;
        // The target installs the files, and sends its last step only after the takeover.
        let (install, dir) = (Gate::new(), format!("p{:05}", scene.partition.0));
        scene.cluster.disks["c"].inject(Fault::hold(CallKind::Rename, &install).named(dir));
        scene.session().move_partition("t", scene.partition, scene.to).await.unwrap();
        until("the target installs its copy", async || install.arrived() > 0).await;

        scene.kill("a");
        scene.produce("during").await;

        // The node's copy of the metadata may be behind the leader.
        let is_ended = async || scene.session().moves().await.unwrap()[0].error.is_some();
        until("the node knows that the attempt has ended", is_ended).await;
        let blocked = scene.session().moves().await.unwrap().remove(0);
        install.open();
        assert_eq!(blocked.error.as_deref(), Some("shard 0 has changed its owner"));
        scene.check("the last step goes to the next leader").await;
    });
}

#[test]
fn cl_19_a_target_that_restarts_at_once_in_the_switch_blocks_no_change() {
    simulate(async {
        let mut scene = Scene::new("b", "c").await;
        let _held = scene.move_until(Before("Finish")).await;

        scene.cluster.kill("c");
        scene.cluster.start(&["c"]).await;

        create(&scene.session(), "later", json!({})).await;
        scene.check("the target restarts").await;
    });
}
