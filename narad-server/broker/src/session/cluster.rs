//! The session's calls for a cluster, which only admins may make.

use narad_security::audit::Change;

use super::Session;
use crate::{
    BrokerError,
    cluster::{ClusterReport, Order},
};

impl Session {
    /// Returns the nodes and the shards of the cluster.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin; `NoCluster`.
    pub async fn cluster(&self) -> Result<ClusterReport, BrokerError> {
        self.check_admin()?;
        self.parts.shards.cluster_report().await
    }

    /// Gives the cluster an order. The nodes carry it out after this returns.
    ///
    /// # Errors
    /// As [`check_order`](Self::check_order); `Away` if etcd does not answer.
    pub async fn order(&self, order: Order) -> Result<(), BrokerError> {
        let change = match &order {
            Order::Drain(node) => Change::new("cluster.drain", node),
            Order::CancelDrain(node) => Change::new("cluster.cancel_drain", node),
            Order::Place { shard, node } => Change::new("cluster.place", node).with("shard", shard),
        };
        self.audited(change, |session| async move {
            session.check_admin()?;
            session.parts.shards.order(order, false).await
        })
        .await
    }

    /// Checks whether the cluster would take an order now.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin; `NoCluster`; `NotInCluster` for the node or the shard;
    /// `ClusterRefuses` if no node would be left for the shards, or if a shard is to go to a node that is draining.
    pub async fn check_order(&self, order: Order) -> Result<(), BrokerError> {
        self.check_admin()?;
        self.parts.shards.order(order, true).await
    }
}
