//! The session's calls for the local partitions of a cluster, which only admins may make.

use narad_core::identity::PartitionId;
use narad_security::audit::Change;

use super::{Session, requests::Request};
use crate::{BrokerError, cluster::LocalPartition};

impl Session {
    /// Orders a partition of a `local` topic to move to `node`. The order survives every crash, and the nodes carry it
    /// out after this returns. The node that has the partition cancels its move.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin; `NoCluster`; `NoTopic`; `Invalid` unless the partition is local;
    /// `NotInCluster` for the node; `ClusterRefuses` if it is draining, and while a move of the partition is switching.
    pub async fn move_local_partition(
        &self,
        topic: &str,
        partition: PartitionId,
        node: &str,
    ) -> Result<(), BrokerError> {
        let change = Change::new("cluster.move", topic).with("partition", partition.0).with("node", node);
        let (topic, node) = (topic.to_owned(), node.to_owned());
        self.change(change, Request::MoveLocal { topic, partition, node }).await
    }

    /// Forgets a node that is gone, or the disk that it has lost. Returns the local partitions whose messages were given
    /// up. They begin anew on other nodes after this returns.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin; `NoCluster`; `Away` without etcd or the leader; `ClusterRefuses` if the
    /// node lives and has lost nothing, or if there are such partitions and the caller does not `accept_loss`.
    pub async fn forget_node(
        &self,
        node: &str,
        accept_loss: bool,
    ) -> Result<Vec<LocalPartition>, BrokerError> {
        let (change, node) = (Change::new("cluster.forget", node), node.to_owned());
        let describe = |change: Change, lost: &Vec<LocalPartition>| {
            let names: Vec<String> =
                lost.iter().map(|one| format!("{}/{}", one.topic, one.partition)).collect();
            change.with("lost_partitions", names)
        };
        self.audited_with(change, describe, |session| async move {
            session.submit(Request::Forget { node, accept_loss }).await
        })
        .await
    }
}
