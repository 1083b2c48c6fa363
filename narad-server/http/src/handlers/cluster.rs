//! `/v1/cluster`: lists nodes and shards, drains nodes, places shards, and moves partitions.

use std::collections::BTreeSet;

use axum::{
    Extension, Json,
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use narad_broker::{
    BrokerError, PartitionId, Session,
    internal::{
        cluster,
        cluster::{ClusterReport, Order, is_local_shard},
    },
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::local_partitions::LocalFields;
use crate::{
    ApiError, App,
    requests::params::{NamePath, PairPath, Query, json_body},
};

/// The living nodes: the one that answers, and then the others by name. Dead nodes with local partitions follow.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Members<'a> {
    members: Vec<Member<'a>>,
}

#[derive(Serialize, JsonSchema)]
struct Member<'a> {
    id: &'a str,
    /// `alive` or `dead`.
    status: &'static str,
    version: &'a str,
    /// Absent for a single broker, and unless the caller is an admin.
    #[serde(flatten)]
    node: Option<NodeFields<'a>>,
}

#[derive(Serialize, JsonSchema)]
struct NodeFields<'a> {
    /// Where clients reach its API.
    addr: &'a str,
    leader: bool,
    /// True if it gives its shards away and takes no others.
    draining: bool,
    owned_shards: usize,
    owned_partitions: u64,
    #[serde(flatten)]
    local: LocalFields,
    /// Only with `detail=true`, if the node answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    node_status: Option<NodeStatus<'a>>,
    /// Only with `detail=true`, if the node does not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    status_error: Option<&'static str>,
}

#[derive(Serialize, JsonSchema)]
struct NodeStatus<'a> {
    /// How many accepted messages are not in their partitions yet.
    dispatch_backlog: u64,
    /// What does not work, as its `/readyz` says.
    degraded: &'a [String],
}

/// Answers with all nodes. A caller that is no admin sees only this one.
pub(crate) async fn members(
    State(app): State<App>,
    Extension(session): Extension<Session>,
    query: Query,
) -> Result<Response, ApiError> {
    let is_detailed = query.is_true("detail")?;
    let ClusterReport { view, partitions, local, .. } = match session.quiet().cluster().await {
        Err(BrokerError::NoCluster | BrokerError::Forbidden(_)) => {
            let (id, version) = (app.broker().node_id(), env!("CARGO_PKG_VERSION"));
            return Ok(Json(Members { members: vec![Member { id, status: "alive", version, node: None }] })
                .into_response());
        }
        report => report?,
    };
    let statuses = if is_detailed { session.node_statuses().await? } else { Default::default() };
    let (own, others): (Vec<_>, Vec<_>) =
        view.members.iter().partition(|member| *member.id == *app.broker().node_id());
    let members = own.into_iter().chain(others).map(|member| {
        let shards = || view.shards_of(&member.id);
        let status = statuses.get(&member.id);
        let local = LocalFields::of(&member.id, member.is_draining, &local);
        let node = NodeFields {
            addr: &member.addr,
            leader: view.owner(0) == Some(member),
            draining: member.is_draining,
            owned_shards: shards().count(),
            owned_partitions: shards().filter_map(|shard| partitions.get(shard as usize)).sum::<u64>()
                + local.local_partitions,
            local,
            node_status: status
                .map(|status| NodeStatus { dispatch_backlog: status.backlog, degraded: &status.degraded }),
            status_error: (is_detailed && status.is_none()).then_some("the node does not answer"),
        };
        Member { id: &member.id, status: "alive", version: &member.version, node: Some(node) }
    });
    let dead: BTreeSet<&str> =
        local.iter().map(|one| &*one.node).filter(|id| view.member(id).is_none()).collect();
    let dead = dead.into_iter().map(|id| {
        let node = NodeFields {
            addr: "",
            leader: false,
            draining: false,
            owned_shards: 0,
            owned_partitions: 0,
            local: LocalFields::of(id, false, &local),
            node_status: None,
            status_error: is_detailed.then_some("the node is away"),
        };
        Member { id, status: "dead", version: "", node: Some(node) }
    });
    Ok(Json(Members { members: members.chain(dead).collect() }).into_response())
}

/// The shards of the cluster, by number.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Shards<'a> {
    shards: Vec<Shard<'a>>,
}

#[derive(Serialize, JsonSchema)]
struct Shard<'a> {
    shard: u32,
    /// Absent while no node owns it.
    #[serde(skip_serializing_if = "Option::is_none")]
    owner_node: Option<&'a str>,
    partitions: u64,
}

pub(crate) async fn shards(Extension(session): Extension<Session>) -> Result<Response, ApiError> {
    let ClusterReport { view, partitions, .. } = session.cluster().await?;
    let shard = |(shard, partitions)| Shard {
        shard,
        owner_node: view.owner(shard).map(|owner| &*owner.id),
        partitions,
    };
    Ok(Json(Shards { shards: (0..).zip(partitions).map(shard).collect() }).into_response())
}

/// What a drain would do.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Trial {
    member: String,
    would_decommission: bool,
    /// Why it would not.
    reasons: Vec<Reason>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Reason {
    pub(super) code: &'static str,
    pub(super) message: String,
}

pub(crate) async fn drain(
    Extension(session): Extension<Session>,
    NamePath(member): NamePath,
    query: Query,
) -> Result<Response, ApiError> {
    let order = Order::Drain(member.clone());
    if !query.is_true("dry_run")? {
        session.order(order).await?;
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let reasons = match session.check_order(order).await {
        Err(BrokerError::ClusterRefuses(message)) => vec![Reason { code: "no_receivers", message }],
        checked => checked.map(|()| Vec::new())?,
    };
    Ok(Json(Trial { member, would_decommission: reasons.is_empty(), reasons }).into_response())
}

pub(crate) async fn cancel_drain(
    Extension(session): Extension<Session>,
    NamePath(member): NamePath,
) -> Result<StatusCode, ApiError> {
    session.order(Order::CancelDrain(member)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Hands the whole shard of a partition over to a node, or moves the partition to another shard.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewMove {
    topic: String,
    partition: u32,
    /// The node that is to own the partition's shard, or to have a local partition. Give either this or `shard`.
    to: Option<String>,
    /// The shard that is to have the partition. The one that has it now cancels its move.
    shard: Option<u32>,
}

/// A hand-over or a move that has begun.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Move {
    /// Absent for a local partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    shard: Option<u32>,
    /// Absent for a move to a shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<String>,
}

pub(crate) async fn begin_move(
    Extension(session): Extension<Session>,
    body: Bytes,
) -> Result<Response, ApiError> {
    let NewMove { topic, partition, to, shard } = json_body(&body)?;
    let to = match (to, shard) {
        (Some(to), None) => to,
        (None, Some(shard)) => {
            session.move_partition(&topic, PartitionId(partition), shard).await?;
            return Ok((StatusCode::ACCEPTED, Json(Move { shard: Some(shard), to: None })).into_response());
        }
        _ => return Err(ApiError::bad_request("give either to, a node, or shard".to_owned())),
    };
    session.cluster().await?;
    let topic = session.topic(&topic).await?;
    if partition >= topic.settings.partitions {
        return Err(ApiError::bad_request(format!(
            "partition: {partition} is not there; the topic has {}",
            topic.settings.partitions
        )));
    }
    let shard = in_bucket(topic.shard_of(PartitionId(partition)));
    match shard {
        Some(shard) => session.order(Order::Place { shard, node: to.clone() }).await?,
        None => session.move_local_partition(&topic.name, PartitionId(partition), &to).await?,
    }
    Ok((StatusCode::ACCEPTED, Json(Move { shard, to: Some(to) })).into_response())
}

/// Returns `shard`, unless it stands for the disk of a node.
fn in_bucket(shard: u32) -> Option<u32> {
    (!is_local_shard(shard)).then_some(shard)
}

/// The moves that are not finished, by topic and partition.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Moves {
    moves: Vec<PartitionMove>,
}

#[derive(Serialize, JsonSchema)]
struct PartitionMove {
    topic: String,
    partition: u32,
    /// Absent for a local partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    from_shard: Option<u32>,
    /// Absent if it goes to the disk of a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    to_shard: Option<u32>,
    /// The node that has the partition. Absent while none does.
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    /// The node that is to have it. Absent while no node owns `to_shard`.
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<String>,
    /// `waiting`, `copying`, `switching` or `blocked`.
    state: &'static str,
    /// Why its last attempt has failed. Absent unless it is blocked.
    #[serde(skip_serializing_if = "Option::is_none")]
    blocked: Option<String>,
}

impl PartitionMove {
    fn of(one: cluster::PartitionMove) -> Self {
        Self {
            topic: one.topic.to_string(),
            partition: one.partition.0,
            from_shard: in_bucket(one.from),
            to_shard: in_bucket(one.to),
            from: one.from_node.as_deref().map(str::to_owned),
            to: one.to_node.as_deref().map(str::to_owned),
            state: one.state.name(),
            blocked: one.error,
        }
    }
}

pub(crate) async fn moves(Extension(session): Extension<Session>) -> Result<Json<Moves>, ApiError> {
    let moves = session.moves().await?.into_iter().map(PartitionMove::of);
    Ok(Json(Moves { moves: moves.collect() }))
}

/// A move that is cancelled.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Aborted {
    /// The move as it was.
    r#move: PartitionMove,
    note: &'static str,
}

pub(crate) async fn abort_move(
    Extension(session): Extension<Session>,
    PairPath(topic, partition): PairPath,
    query: Query,
) -> Result<Response, ApiError> {
    let malformed = |_| ApiError::bad_request(format!("partition: \"{partition}\" is not a number"));
    let partition = PartitionId(partition.parse().map_err(malformed)?);
    let aborted = session.abort_move(&topic, partition, query.text("target")?).await?;
    let r#move = PartitionMove::of(aborted);
    let note = "the partition stays where it is, and the target removes its copy";
    Ok((StatusCode::ACCEPTED, Json(Aborted { r#move, note })).into_response())
}

/// Spreads partitions evenly over the shards.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewSpread {
    /// If absent, all topics that were not created in one shard.
    topic: Option<String>,
}

pub(crate) async fn spread(
    Extension(session): Extension<Session>,
    body: Bytes,
) -> Result<Response, ApiError> {
    let NewSpread { topic } = json_body(&body)?;
    session.spread(topic.as_deref()).await?;
    Ok((StatusCode::ACCEPTED, moves(Extension(session)).await?).into_response())
}
