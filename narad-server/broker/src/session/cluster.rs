//! The session's calls for a cluster, which only admins may make.

use std::{collections::BTreeMap, sync::Arc};

use narad_core::identity::PartitionId;
use narad_security::audit::Change;

use super::{Session, requests::Request};
use crate::{
    BrokerError,
    cluster::{ClusterReport, NodeStatus, Order, PartitionMove},
    node,
};

impl Session {
    /// Returns the nodes and the shards of the cluster.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin; `NoCluster`.
    pub async fn cluster(&self) -> Result<ClusterReport, BrokerError> {
        self.check_admin()?;
        node::cluster_report(&self.parts.shards).await
    }

    /// Asks each node how it is. A node that does not answer within 3 s is left out.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin; `NoCluster`.
    pub async fn node_statuses(&self) -> Result<BTreeMap<Arc<str>, NodeStatus>, BrokerError> {
        self.check_admin()?;
        node::node_statuses(&self.parts.shards).await
    }

    /// Gives the cluster an order. The nodes carry it out after this returns.
    ///
    /// # Errors
    /// As [`check_order`](Self::check_order); `Away` if etcd or the leader does not answer.
    pub async fn order(&self, order: Order) -> Result<(), BrokerError> {
        let change = match &order {
            Order::Drain(node) => Change::new("cluster.drain", node),
            Order::CancelDrain(node) => Change::new("cluster.cancel_drain", node),
            Order::Place { shard, node } => Change::new("cluster.place", node).with("shard", shard),
        };
        self.audited(change, |session| async move {
            session.check_admin_at_leader().await?;
            node::order(&session.parts.shards, order, false).await
        })
        .await
    }

    /// Returns the moves that are not finished, by topic and partition.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin; `NoCluster`.
    pub async fn moves(&self) -> Result<Vec<PartitionMove>, BrokerError> {
        self.check_admin()?;
        node::moves(&self.parts.shards).await
    }

    /// Orders a partition to move to `shard`. The order survives every crash, and the nodes carry it out after this
    /// returns. The shard that has the partition cancels its move.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin; `NoCluster`; `NoTopic`; `Invalid` for the partition; `NotInCluster`
    /// for the shard; `ClusterRefuses` for a local partition, and while another move of it is switching.
    pub async fn move_partition(
        &self,
        topic: &str,
        partition: PartitionId,
        shard: u32,
    ) -> Result<(), BrokerError> {
        let change = Change::new("cluster.move", topic).with("partition", partition.0).with("shard", shard);
        self.change(change, Request::Move { topic: topic.to_owned(), partition, shard }).await
    }

    /// Cancels the move of a partition, and returns the move as it was. With `target`, only if that node owns the shard to
    /// which the partition is to go.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin; `NoCluster`; `NoTopic`; `ClusterRefuses` if there is no such move, or
    /// if it finishes first; `Waiting` if the outcome is not known.
    pub async fn abort_move(
        &self,
        topic: &str,
        partition: PartitionId,
        target: Option<&str>,
    ) -> Result<PartitionMove, BrokerError> {
        let change = Change::new("cluster.abort_move", topic).with("partition", partition.0);
        let (topic, target) = (topic.to_owned(), target.map(str::to_owned));
        match self.change(change, Request::AbortMove { topic, partition, target }).await {
            Err(BrokerError::InDoubt(why)) => {
                Err(BrokerError::Waiting(format!("the move may be aborted or not: {why}")))
            }
            outcome => outcome,
        }
    }

    /// Orders the moves that spread a topic evenly over the shards. Without `topic`, spreads all topics that were not
    /// created to stay in one shard.
    ///
    /// # Errors
    /// As [`move_partition`](Self::move_partition). The moves of some topics may have been ordered.
    pub async fn spread(&self, topic: Option<&str>) -> Result<(), BrokerError> {
        let change = Change::new("cluster.spread", topic.unwrap_or("*"));
        self.change(change, Request::Spread(topic.map(str::to_owned))).await
    }

    /// Checks whether the cluster would take an order now.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin; `NoCluster`; `NotInCluster` for the node or the shard;
    /// `ClusterRefuses` if no node would be left for the shards, or if a shard is to go to a node that is draining.
    pub async fn check_order(&self, order: Order) -> Result<(), BrokerError> {
        self.check_admin()?;
        node::order(&self.parts.shards, order, true).await
    }
}
