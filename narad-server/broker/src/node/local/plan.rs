//! At the leader: orders the moves that empty the local shards that are drained or forgotten.
//!
//! The plan follows from the metadata and the view alone. So it also covers later partitions, and survives a new leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use narad_meta::{LocalPlace, LocalStep, Move, MoveState, MoveStep, Topic, is_local_shard};

use crate::{
    BrokerError,
    cluster::View,
    routing::{
        Shards, Summary,
        local::{Known, Loads},
        planned_places,
    },
};

/// Takes the next steps, if this node is the leader.
pub(super) async fn empty_local_shards(shards: &Shards) -> Result<(), BrokerError> {
    let view =
        shards.view().filter(|view| view.owner(0).is_some_and(|leader| *leader.id == *shards.node_id()));
    match view {
        Some(view) if shards.summary(|all| may_have_steps(all, &view)).await? => {
            take_next_steps(shards, &view).await
        }
        _ => Ok(()),
    }
}

/// Returns false if no local shard has a new name, must be emptied, or takes part in a move.
fn may_have_steps(all: &Summary, view: &View) -> bool {
    let needs_steps = |(shard, place): (u32, LocalPlace)| {
        let is_renamed = view.owner(shard).is_some_and(|owner| owner.id != place.node);
        let is_drained = view.local_shards.get(&shard).is_some_and(|shard| shard.is_drained);
        is_renamed || ((is_drained || place.is_forgotten) && all.partitions_in(shard) > 0)
    };
    all.local_places().any(needs_steps) || all.moving().iter().any(|topic| !topic.nodes.is_empty())
}

pub(super) async fn take_next_steps(shards: &Shards, view: &View) -> Result<(), BrokerError> {
    let topics = shards.meta.all_topics().await?;
    let mut plan = Plan::new(view, &topics);
    for topic in &topics {
        for step in [repairs(view, topic), plan.orders(topic)].concat() {
            // A step is refused if the metadata have changed, which starts the next round.
            shards.meta.step_move(&topic.name, topic.id, step).await?;
        }
    }
    Ok(())
}

/// Returns the steps that note new names of nodes, and end the attempts of targets that are away. No other node takes
/// such a target over, so its attempt would count as running for ever.
fn repairs(view: &View, topic: &Topic) -> Vec<MoveStep> {
    let renames = topic.nodes.iter().filter_map(|(&shard, place)| {
        let owner = view.owner(shard).filter(|owner| owner.id != place.node)?;
        Some(MoveStep::Local(LocalStep::Rename { shard, node: Arc::clone(&owner.id) }))
    });
    let ends = topic.moves.iter().filter(|one| one.state.is_running()).filter_map(|one| {
        let target = topic.nodes.get(&one.to).filter(|_| view.owner(one.to).is_none())?;
        Some(MoveStep::Fail { attempt: one.attempt, reason: format!("node {} is away", target.node) })
    });
    renames.chain(ends).collect()
}

struct Plan<'a> {
    view: &'a View,
    receivers: BTreeMap<u32, Arc<str>>,
    loads: Loads,
    /// The shards that a partition is leaving. A drain orders one move at a time, so that it can be cancelled.
    busy: BTreeSet<u32>,
}

impl<'a> Plan<'a> {
    fn new(view: &'a View, topics: &[Topic]) -> Self {
        let receivers = Known::of(topics).receivers(view);
        let loads = Loads::of(receivers.keys().copied(), topics);
        let mut plan = Self { view, receivers, loads, busy: BTreeSet::new() };
        let moves = topics.iter().flat_map(|topic| topic.moves.iter().map(move |one| (topic, one)));
        let going = moves.filter(|(_, one)| one.state != MoveState::Blocked && plan.has_target(one));
        plan.busy = going.map(|(topic, one)| topic.shard_of(one.partition)).collect();
        plan
    }

    /// Returns true if the target of a move still takes partitions.
    fn has_target(&self, one: &Move) -> bool {
        !is_local_shard(one.to) || self.receivers.contains_key(&one.to)
    }

    fn orders(&mut self, topic: &Topic) -> Vec<MoveStep> {
        let (mut planned, mut orders) = (planned_places(topic), Vec::new());
        for (partition, from) in topic.local_partitions() {
            let is_drained = self.view.local_shards.get(&from).is_some_and(|shard| shard.is_drained);
            let must_leave = topic.is_forgotten(from) || (is_drained && !self.busy.contains(&from));
            if must_leave
                && !topic.moves.iter().any(|one| one.partition == partition && self.has_target(one))
                && let Some(to) = self.loads.choose(topic, &mut planned, partition)
                && let Some(node) = self.receivers.get(&to).cloned()
            {
                self.busy.insert(from);
                orders.push(MoveStep::Local(LocalStep::Order { partition, from, to, node }));
            }
        }
        orders
    }
}
