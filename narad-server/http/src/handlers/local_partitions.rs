//! What `/v1/cluster/members` says of local partitions, and the route that forgets a node.

use axum::{Extension, Json};
use narad_broker::{
    Session,
    internal::cluster::{LocalPartition, Obstacle},
};
use schemars::JsonSchema;
use serde::Serialize;

use super::cluster::Reason;
use crate::{
    ApiError,
    requests::params::{NamePath, Query},
};

/// The local partitions of a node.
#[derive(Serialize, JsonSchema)]
pub(super) struct LocalFields {
    /// How many of its `owned_partitions` lie only on its disk.
    pub(super) local_partitions: u64,
    /// How many local partitions it had, and no living node has.
    away_partitions: u64,
    /// Why a drain cannot move its local partitions.
    decommission_blocked: Vec<Reason>,
}

impl LocalFields {
    pub(super) fn of(node: &str, is_draining: bool, all: &[LocalPartition]) -> Self {
        let (away, served): (Vec<_>, Vec<_>) =
            all.iter().filter(|one| *one.node == *node).partition(|one| one.is_away);
        let reason = |LocalPartition { topic, partition, obstacle, .. }: &LocalPartition| {
            let (code, message) = match obstacle.as_ref()? {
                Obstacle::MoveBlocked(why) => {
                    ("move_blocked", format!("the move of {topic}/{partition} is blocked: {why}"))
                }
                _ => ("no_receivers", format!("no other node takes {topic}/{partition}")),
            };
            Some(Reason { code, message })
        };
        Self {
            local_partitions: served.len() as u64,
            away_partitions: away.len() as u64,
            decommission_blocked: served.into_iter().filter(|_| is_draining).filter_map(reason).collect(),
        }
    }
}

/// A node that was forgotten.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Forgotten {
    id: String,
    /// Always false: nodes do not vote.
    voter: bool,
    /// The local partitions whose messages were given up.
    lost_partitions: Vec<LostPartition>,
}

#[derive(Serialize, JsonSchema)]
struct LostPartition {
    topic: String,
    partition: u32,
}

pub(crate) async fn forget(
    Extension(session): Extension<Session>,
    NamePath(id): NamePath,
    query: Query,
) -> Result<Json<Forgotten>, ApiError> {
    let lost = session.forget_node(&id, query.is_true("accept_loss")?).await?.into_iter();
    let lost = lost.map(|one| LostPartition { topic: one.topic.to_string(), partition: one.partition.0 });
    Ok(Json(Forgotten { id, voter: false, lost_partitions: lost.collect() }))
}
