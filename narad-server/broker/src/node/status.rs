//! Asks each node how it is, and what etcd tells it.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rand::seq::IndexedRandom;
use serde::{Deserialize, Serialize};

use crate::{
    BrokerError,
    cluster::NodeStatus,
    routing::{At, Call, HAND_OVER, Shards, calls},
    shard::Readiness,
};

/// Returns the status of each node that answers in time, by its name.
pub(crate) fn node_statuses(
    shards: &Shards,
) -> BoxFuture<'_, Result<BTreeMap<Arc<str>, NodeStatus>, BrokerError>> {
    Box::pin(async move {
        shards.view().ok_or(BrokerError::NoCluster)?;
        let (own, others) = tokio::join!(status(shards), shards.call_members(Status {}, HAND_OVER));
        let others = others.into_iter().filter_map(|(node, status)| Some((node, status.ok()?)));
        Ok(others.chain([(shards.node_id().into(), own)]).collect())
    })
}

pub(super) fn etcd_keys_of_another(shards: &Shards) -> BoxFuture<'_, Option<Bytes>> {
    Box::pin(async move {
        let member = shards.other_members().choose(&mut rand::rng()).cloned()?;
        EtcdKeys {}.send(shards.link.as_ref()?, &member, None).await.ok()?.outcome?.ok()?
    })
}

async fn status(shards: &Shards) -> NodeStatus {
    let (gauges, readiness) = tokio::join!(calls::reports::gauges(shards), calls::reports::readiness(shards));
    let degraded = match readiness {
        Readiness::Ready { degraded } => degraded,
        Readiness::Starting { reason } => vec![reason],
    };
    NodeStatus { backlog: gauges.backlog, degraded }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Status {}

impl Call for Status {
    const NAME: &'static str = "status";
    type Answer = NodeStatus;

    async fn run(self, at: &At) -> Result<NodeStatus, BrokerError> {
        Ok(status(&at.shards).await)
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
