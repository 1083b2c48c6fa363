//! Chooses the shards of a new topic.

use std::{collections::HashMap, sync::Arc};

use narad_core::identity::PartitionId;
use narad_meta::Topic;

use super::Shards;
use crate::{BrokerError, cluster::View};

/// Returns [`Topic::places`] for a new topic. `spread` is what its creator has asked for.
pub(crate) async fn places(
    shards: &Shards,
    topic: &Topic,
    spread: Option<bool>,
) -> Result<Arc<[u32]>, BrokerError> {
    let view = shards.view();
    // Each busy shard costs its own writes to the bucket. A single broker has shards only to spread topics.
    let is_small = topic.settings.partitions <= shards.common.settings.topic.default_partitions;
    let is_spread = spread.unwrap_or(!is_small || view.is_none());
    let count = view.as_ref().map_or(shards.common.settings.shards as usize, |view| view.owners.len());
    if count <= 1 || topic.settings.is_local() {
        return Ok(Arc::default());
    }
    let mut places = in_order(&shards.summary(|all| all.loads(count)).await?, view.as_deref());
    places.truncate(if is_spread { count } else { 1 });
    // In a cluster, the one place also tells `spread` to leave the topic alone.
    Ok(if places == [0] && view.is_none() { Arc::default() } else { places.into() })
}

/// Returns the shard of each partition, once the topic's moves are finished.
pub(crate) fn planned_places(topic: &Topic) -> Vec<u32> {
    let place = |partition| {
        let planned = topic.moves.iter().find(|one| one.partition == partition);
        planned.map_or_else(|| topic.shard_of(partition), |one| one.to)
    };
    (0..topic.settings.partitions).map(PartitionId).map(place).collect()
}

/// Returns all shards in the order in which they get partitions: on as many nodes as possible, and there the emptiest
/// first. Among equals, the emptiest node comes first. Shards without an owner come last.
fn in_order(loads: &[u64], view: Option<&View>) -> Vec<u32> {
    let mut shards: Vec<(u64, u32)> = loads.iter().copied().zip(0..).collect();
    shards.sort_unstable();
    let mut taken: HashMap<&str, usize> = HashMap::new();
    let mut rank = |shard| match view.and_then(|view| view.owner(shard)) {
        Some(owner) => *taken.entry(&owner.id).and_modify(|count| *count += 1).or_default(),
        None => usize::MAX,
    };
    let owner = |shard| view.and_then(|view| view.owner(shard)).map(|owner| &owner.id);
    let mut of_nodes: HashMap<_, u64> = HashMap::new();
    for &(load, shard) in &shards {
        *of_nodes.entry(owner(shard)).or_insert(0) += load;
    }
    let key = |(load, shard)| (rank(shard), load, of_nodes.get(&owner(shard)), shard);
    let mut ranked: Vec<_> = shards.into_iter().map(key).collect();
    ranked.sort_unstable();
    ranked.into_iter().map(|(.., shard)| shard).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Member;

    #[test]
    fn cl_03_partitions_go_to_different_nodes_and_there_to_the_emptiest_shards() {
        let members = ["a", "b"].map(|id| Member::new(id, "", "", false)).to_vec();
        let owners =
            [Some("a"), Some("a"), Some("a"), Some("b"), None].map(|owner| owner.map(Arc::from)).to_vec();
        let view = View { members, owners, ..View::default() };
        assert_eq!(in_order(&[5, 1, 2, 9, 0], Some(&view)), [1, 3, 2, 0, 4]);
        assert_eq!(in_order(&[3, 0, 0, 0, 0], Some(&view))[0], 3, "the node without partitions comes first");
        assert_eq!(in_order(&[5, 1, 2], None), [1, 2, 0]);
    }
}
