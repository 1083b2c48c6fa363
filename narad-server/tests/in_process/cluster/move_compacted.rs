//! A pass of compaction does not wait for a move. The partition arrives as the source has it in the end.

use narad_core::internal::testkit::{CallKind, Failure, Fault, Gate};
use narad_server::broker::{Message, PartitionId, Topic};
use serde_json::json;

use crate::{
    cluster::{
        compaction::set_policy,
        support::{calm, contents, create, kill, message, partition_at, shard_at, start, until, until_moved},
    },
    sim_cluster::{Point, SimCluster, simulate},
};

const REMOVED: &str = "a replaced value";

/// Returns a topic with a partition at `b`. That has a rewritten segment, and the newest value of `k` behind it.
async fn dirty_at_b() -> (SimCluster, Topic, PartitionId) {
    let cluster = start(calm()).await;
    let session = cluster.session("a");
    let topic = create(&session, "t", json!({"codec": "none"})).await;
    set_policy(&session, &topic, "latest").await.unwrap();
    let partition = partition_at(&cluster, &topic, "b");
    let send = async |key: &'static str, value| {
        let one = Message { key: key.into(), ..message(value, None) };
        session.producer("t").unwrap().append(partition, vec![one]).await.unwrap();
    };
    for (key, value) in [("k", "first"), ("k", REMOVED), ("other", "stays")] {
        send(key, value).await;
    }
    session.compact(&topic).await.unwrap();
    send("k", "latest").await;
    (cluster, topic, partition)
}

/// Returns the files of the topic at `c`, with their content.
fn files_at_c(cluster: &SimCluster) -> Vec<(String, String)> {
    let disk = &cluster.disks["c"];
    let files = disk.paths().into_iter().filter(|path| path.to_string_lossy().contains("topics/t/"));
    let read = |path: std::path::PathBuf| {
        Some((path.display().to_string(), String::from_utf8_lossy(&disk.contents(&path)?).into_owned()))
    };
    files.filter_map(read).collect()
}

async fn begin_move(cluster: &SimCluster, partition: PartitionId) {
    cluster.session("a").move_partition("t", partition, shard_at(cluster, "c")).await.unwrap();
}

#[test]
fn cp_46_a_pass_at_any_step_of_the_copy_loses_nothing_and_its_removed_value_does_not_arrive() {
    simulate(async {
        // After the listing, while a segment is on its way, and after the whole copy.
        for point in [Point::After("move_list"), Point::After(".log"), Point::Before("move_freeze")] {
            let (mut cluster, topic, partition) = dirty_at_b().await;
            let caught = cluster.snares.set(point);
            begin_move(&cluster, partition).await;
            let held = caught.await;

            assert_eq!(cluster.session("a").compact(&topic).await.unwrap().removed_records, 1);
            drop(held);
            until_moved(&cluster, "t", partition, shard_at(&cluster, "c")).await;

            assert_eq!(
                contents(&cluster.session("a"), "t", partition).await,
                ["stays", "latest"],
                "{point:?}"
            );
            let files = files_at_c(&cluster);
            assert!(files.iter().any(|(path, _)| path.ends_with(&format!("p{:05}/compaction", partition.0))));
            assert!(files.iter().all(|(_, content)| !content.contains(REMOVED)), "{point:?}");
            kill(&mut cluster, "c").await;
            assert_eq!(
                contents(&cluster.session("a"), "t", partition).await,
                ["stays", "latest"],
                "{point:?}"
            );
            for node in ["a", "b"] {
                cluster.kill(node);
            }
        }
    });
}

#[test]
fn cp_46_a_replaced_segment_that_the_source_could_not_delete_brings_nothing_back() {
    simulate(async {
        let (cluster, topic, partition) = dirty_at_b().await;
        let session = cluster.session("a");
        cluster.disks["b"].inject(Fault::fail(CallKind::Remove, Failure::Io).named("t/*/*.log").onwards());
        session.compact(&topic).await.unwrap_err();

        begin_move(&cluster, partition).await;
        until_moved(&cluster, "t", partition, shard_at(&cluster, "c")).await;

        let left = contents(&session, "t", partition).await;
        assert_eq!(left, ["stays", "latest"]);
        assert!(files_at_c(&cluster).iter().all(|(_, content)| !content.contains(REMOVED)));
    });
}

#[test]
fn cp_46_a_pass_that_the_switch_ends_is_repeated_at_the_target() {
    simulate(async {
        let (cluster, topic, partition) = dirty_at_b().await;
        let (session, gate) = (cluster.session("a"), Gate::new());
        cluster.disks["b"].inject(Fault::hold(CallKind::Read, &gate).named("*.tmp.log"));
        let switch = async {
            until("the pass has written its file", async || gate.arrived() > 0).await;
            let frozen = cluster.snares.set(Point::After("move_freeze"));
            begin_move(&cluster, partition).await;
            let _frozen = frozen.await;
            gate.open();
        };

        // The pass may fail, or follow the partition.
        _ = tokio::join!(session.compact(&topic), switch);
        until_moved(&cluster, "t", partition, shard_at(&cluster, "c")).await;

        assert!(contents(&session, "t", partition).await.ends_with(&["stays", "latest"].map(str::to_owned)));
        assert!(files_at_c(&cluster).iter().all(|(path, _)| !path.ends_with(".tmp.log")));
        session.compact(&topic).await.unwrap();
        assert_eq!(contents(&session, "t", partition).await, ["stays", "latest"]);
    });
}
