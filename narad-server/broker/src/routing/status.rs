//! Asks each node how it is, and what etcd tells it.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rand::seq::IndexedRandom;
use serde::{Deserialize, Serialize};

use super::{
    Shards,
    call::{At, Call, HAND_OVER},
};
use crate::{BrokerError, cluster::NodeStatus, shard::Readiness};

impl Shards {
    /// Returns the status of each node that answers in time, by its name.
    pub(crate) fn node_statuses(&self) -> BoxFuture<'_, Result<BTreeMap<Arc<str>, NodeStatus>, BrokerError>> {
        Box::pin(async move {
            self.view().ok_or(BrokerError::NoCluster)?;
            let (own, others) = tokio::join!(self.status(), self.call_members(Status {}, HAND_OVER));
            let others = others.into_iter().filter_map(|(node, status)| Some((node, status.ok()?)));
            Ok(others.chain([(self.node_id().into(), own)]).collect())
        })
    }

    pub(super) fn etcd_keys_of_another(&self) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let member = self.other_members().choose(&mut rand::rng()).cloned()?;
            EtcdKeys {}.send(self.link.as_ref()?, &member, None).await.ok()?.outcome?.ok()?
        })
    }

    async fn status(&self) -> NodeStatus {
        let (gauges, readiness) = tokio::join!(self.gauges(), self.readiness());
        let degraded = match readiness {
            Readiness::Ready { degraded } => degraded,
            Readiness::Starting { reason } => vec![reason],
        };
        NodeStatus { backlog: gauges.backlog, degraded }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Status {}

impl Call for Status {
    const NAME: &'static str = "status";
    type Answer = NodeStatus;

    async fn run(self, at: &At) -> Result<NodeStatus, BrokerError> {
        Ok(at.shards.status().await)
    }
}

/// See [`Cluster::etcd_keys`](crate::cluster::Cluster::etcd_keys).
#[derive(Serialize, Deserialize)]
pub(super) struct EtcdKeys {}

impl Call for EtcdKeys {
    const NAME: &'static str = "etcd_keys";
    type Answer = Option<Bytes>;

    async fn run(self, at: &At) -> Result<Self::Answer, BrokerError> {
        Ok(at.shards.link.as_ref().and_then(|link| link.cluster.etcd_keys()))
    }
}
