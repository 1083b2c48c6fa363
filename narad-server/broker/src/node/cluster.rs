//! What operators ask of a cluster as a whole: its report, drains, and the owner of a shard.

use crate::{
    BrokerError,
    cluster::{ClusterReport, Order, View},
    routing::Shards,
};

pub(crate) async fn cluster_report(shards: &Shards) -> Result<ClusterReport, BrokerError> {
    let view = View::clone(&*shards.view().ok_or(BrokerError::NoCluster)?);
    let topics = shards.meta.all_topics().await?;
    Ok(ClusterReport {
        partitions: shards.summary(|all| all.loads(view.owners.len())).await?,
        local: view.local_partitions(&topics),
        view,
    })
}

/// Checks an order, and passes it on unless it `is_trial`.
pub(crate) async fn order(shards: &Shards, order: Order, is_trial: bool) -> Result<(), BrokerError> {
    let (Some(link), Some(view)) = (&shards.link, shards.view()) else { return Err(BrokerError::NoCluster) };
    let member = |id: &str| view.member(id).ok_or_else(|| BrokerError::NotInCluster(format!("node {id}")));
    let refuse = |reason: String| Err(BrokerError::ClusterRefuses(reason));
    match &order {
        Order::Drain(id) => {
            let drained = member(id)?;
            if view.members.iter().all(|other| other == drained || other.is_draining) {
                return refuse(format!("no other node can take the shards of {id}"));
            }
        }
        // The node may be down for its repair.
        Order::CancelDrain(_) => {}
        Order::Place { shard, .. } if *shard as usize >= view.owners.len() => {
            return Err(BrokerError::NotInCluster(format!("shard {shard}")));
        }
        Order::Place { node, .. } if member(node)?.is_draining => {
            return refuse(format!("node {node} is draining"));
        }
        Order::Place { .. } => {}
    }
    if is_trial { Ok(()) } else { link.cluster.order(order).await.map_err(BrokerError::Away) }
}
