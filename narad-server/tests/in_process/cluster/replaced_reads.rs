//! An owner that has not noticed its takeover tells no reader that a partition ends where it once did.

use std::time::Duration;

use narad_server::broker::{Created, Offset, ReadFrom, ReadLimits, ReadRun, Replayed};
use serde_json::json;

use crate::{
    cluster::support::{create, message, partition_at, start_with_long_proofs, until},
    sim_cluster::simulate,
};

#[test]
fn a_replaced_owner_gives_no_old_end_to_any_reader() {
    simulate(async {
        for way in 0..8 {
            let cluster = start_with_long_proofs().await;
            let (new, old) = (cluster.session("a"), cluster.session("b"));
            let partition = partition_at(&cluster, &create(&new, "t", json!({})).await, "b");
            let append = async |offset: u32| {
                new.producer("t").unwrap().append_at(partition, offset.into(), vec![message("x", None)]).await
            };
            append(0).await.unwrap();
            let consumer = old.consumer("t").unwrap();
            let end = Offset::from(1u32);
            assert_eq!(consumer.replay(partition, end).await.unwrap(), Replayed::PastTheEnd);
            cluster.nodes["b"].to_etcd.set_cut(true);
            cluster.etcd.expire("b");
            until("a has taken over", async || !cluster.owners().contains(&"b")).await;
            append(1).await.unwrap();
            append(2).await.unwrap();

            let fetch = async |from: u32| {
                let from = [ReadFrom::new("t", partition, from.into())];
                old.read_here(&from, ReadLimits::new(1000, Duration::ZERO)).await.unwrap().remove(0)
            };
            let run = ReadRun { partition, from: end, max: 10, max_bytes: 1000, wait: Duration::ZERO };
            let tells_old_end = match way {
                0 => consumer.replay(partition, end).await.is_ok_and(|found| found == Replayed::PastTheEnd),
                1 => consumer.read_run(run).await.is_ok_and(|run| run.records.is_empty()),
                2 => consumer.offset_at(partition, 4_102_444_800_000).await.is_ok_and(|at| at.offset == end),
                3 => fetch(1).await.is_ok(),
                4 => fetch(2).await.is_ok(),
                5 => old.bounds_here("t", partition).await.is_ok(),
                6 => {
                    let described = old.describe("t", Some(partition), None).await;
                    described
                        .is_ok_and(|it| it.partitions[0].stats.is_some() && it.partitions[0].end() == end)
                }
                _ => old.find_created_here("t", partition, Created::Last).await.is_ok(),
            };

            assert!(!tells_old_end, "way {way}");
        }
    });
}
