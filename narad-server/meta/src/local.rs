//! Local shards, as the topics' records keep them.
//!
//! A local shard is a directory on the disk of one node of a cluster, and has the partitions of `local` topics. Its
//! number is drawn with the directory. So it follows the files, whatever the node is called.

use std::sync::Arc;

use narad_core::{
    identity::PartitionId,
    internal::{PartitionHistory, TopicHistory},
};
use serde::{Deserialize, Serialize};

use crate::{Durability, MoveState, Topic, moves};

/// The lowest number of a local shard.
pub const FIRST_LOCAL_SHARD: u32 = 1_000_000_000;

/// Returns true if `shard` lies on the disk of one node, and not in the bucket.
pub fn is_local_shard(shard: u32) -> bool {
    shard >= FIRST_LOCAL_SHARD
}

/// What a topic knows of a local shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalPlace {
    /// The node that had it last.
    pub node: Arc<str>,
    /// True if an operator has given its messages up. It is never served again.
    pub is_forgotten: bool,
}

/// A change of a topic's local shards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum LocalStep {
    /// The partition is to go to the local shard `to`, which `node` has. Refused unless it still lies in `from`.
    Order { partition: PartitionId, from: u32, to: u32, node: Arc<str> },
    /// The shard's node has another name now.
    Rename { shard: u32, node: Arc<str> },
    /// Cancels the moves to the shard, and gives its partitions up. Refused if it has some, unless `accepts_loss`.
    Forget { shard: u32, accepts_loss: bool },
}

impl Topic {
    /// Returns true for a local topic of a single broker. It lies in shard 0, and the bucket leaves its directory out.
    pub fn is_beside_bucket(&self) -> bool {
        self.settings.is_local() && self.places.is_empty()
    }

    /// Returns the partitions that lie in local shards, each with its shard.
    pub fn local_partitions(&self) -> impl Iterator<Item = (PartitionId, u32)> + '_ {
        let count = if self.nodes.is_empty() { 0 } else { self.settings.partitions };
        let all = (0..count).map(PartitionId).map(|partition| (partition, self.shard_of(partition)));
        all.filter(|&(_, shard)| is_local_shard(shard))
    }

    /// Returns true if the topic's messages in `shard` were given up.
    pub fn is_forgotten(&self, shard: u32) -> bool {
        self.nodes.get(&shard).is_some_and(|place| place.is_forgotten)
    }
}

impl LocalStep {
    /// Returns `None` if the step is refused. `topic` must not be stored then.
    pub(super) fn apply(&self, topic: &mut Topic, version: u64) -> Option<()> {
        match *self {
            Self::Order { partition, from, to, ref node } => {
                if topic.shard_of(partition) != from || topic.is_forgotten(to) {
                    return None;
                }
                moves::order(topic, partition, to, version)?;
                topic.nodes.insert(to, LocalPlace { node: Arc::clone(node), is_forgotten: false });
            }
            Self::Rename { shard, ref node } => topic.nodes.get_mut(&shard)?.node = Arc::clone(node),
            Self::Forget { shard, accepts_loss } => {
                topic.moves.retain(|one| one.to != shard);
                let lost: Vec<PartitionId> = topic.partitions_in(shard).collect();
                if !lost.is_empty() && !topic.is_forgotten(shard) {
                    topic.nodes.get_mut(&shard).filter(|_| accepts_loss)?.is_forgotten = true;
                    // An attempt that has begun to copy must not finish as if the partition were empty.
                    for one in topic.moves.iter_mut().filter(|one| lost.contains(&one.partition)) {
                        (one.state, one.attempt, one.error) = (MoveState::Waiting, 0, None);
                    }
                }
            }
        }
        drop_unused_nodes(topic);
        Some(())
    }
}

/// Completes the move of a partition that has just left the local shard `from`.
pub(super) fn finish_move(topic: &mut Topic, partition: PartitionId, from: u32) {
    if topic.is_forgotten(from) {
        give_up(topic, partition);
    }
    // Later partitions follow the last one that leaves their place, so none lands on a node that was drained.
    let (to, turn) = (topic.shard_of(partition), topic.places.len().max(1));
    let index = partition.0 as usize % turn;
    let mut of_place = (0..topic.settings.partitions).skip(index).step_by(turn);
    if of_place.all(|one| topic.moved.contains_key(&PartitionId(one)))
        && let Some(place) = Arc::make_mut(&mut topic.places).get_mut(index)
        && is_local_shard(*place)
    {
        *place = to;
    }
    if topic.local_partitions().next().is_none() {
        topic.settings.durability = Some(Durability::Shared);
    }
    drop_unused_nodes(topic);
}

/// Lets a partition begin anew, after all offsets that its lost files may have. The metadata may not have heard of its
/// first message.
fn give_up(topic: &mut Topic, partition: PartitionId) {
    let history = TopicHistory::default();
    history.learn((0..).map(PartitionId).zip(topic.history.iter().flat_map(|known| known.iter().copied())));
    let known = history.of(partition);
    let start = known.reaching(known.start).limit.unwrap_or(known.start);
    history.learn([(partition, PartitionHistory { start, limit: None })]);
    topic.history = Some(history.all().into());
}

/// Keeps the shards that were forgotten: their nodes may come back.
fn drop_unused_nodes(topic: &mut Topic) {
    let used: Vec<u32> = topic.shards().into_iter().chain(topic.moves.iter().map(|one| one.to)).collect();
    topic.nodes.retain(|shard, place| place.is_forgotten || used.contains(shard));
}
