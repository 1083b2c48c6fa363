//! Names the node of a local shard, and chooses shards for the partitions of local topics.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use narad_core::identity::PartitionId;
use narad_meta::{LocalPlace, Topic, is_local_shard};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{
    BrokerError,
    cluster::{LocalPartition, Member, Obstacle, View},
    routing::{Shards, places::places, planned_places},
};

const NO_RECEIVER: &str = "no node takes local partitions now";

/// What a process keeps about local shards.
#[derive(Default)]
pub(crate) struct LocalShards {
    /// The membership in which this node has last caught up with the leader.
    pub(super) confirmed: Mutex<Option<i64>>,
    /// Why local shards of this node are not served.
    pub(crate) troubles: Mutex<Vec<String>>,
    /// True once no local shard opens any more.
    pub(crate) is_stopped: watch::Sender<bool>,
}

/// Returns the local shards that have partitions.
pub(crate) fn in_use(topics: &[Topic]) -> BTreeSet<u32> {
    topics.iter().flat_map(Topic::local_partitions).map(|(_, shard)| shard).collect()
}

/// What all topics together know of local shards.
#[derive(Default)]
pub(crate) struct Known(BTreeMap<u32, LocalPlace>);

impl Known {
    pub(crate) fn of(topics: &[Topic]) -> Self {
        Self::of_places(topics.iter().flat_map(|topic| topic.nodes.clone()))
    }

    fn of_places(places: impl Iterator<Item = (u32, LocalPlace)>) -> Self {
        let mut all = BTreeMap::new();
        for (shard, place) in places {
            all.entry(shard).or_insert_with(|| place.clone()).is_forgotten |= place.is_forgotten;
        }
        Self(all)
    }

    /// Returns the node that had `shard` last.
    pub(crate) fn node(&self, shard: u32) -> Option<&Arc<str>> {
        self.0.get(&shard).map(|place| &place.node)
    }

    pub(crate) fn is_forgotten(&self, shard: u32) -> bool {
        self.0.get(&shard).is_some_and(|place| place.is_forgotten)
    }

    /// Returns one local shard of each node that takes partitions, with the node's name.
    pub(crate) fn receivers(&self, view: &View) -> BTreeMap<u32, Arc<str>> {
        let willing =
            view.local_shards.iter().filter(|(shard, one)| one.is_willing && !self.is_forgotten(**shard));
        let by_node: BTreeMap<_, _> = willing.map(|(&shard, one)| (&one.node, shard)).collect();
        by_node.into_iter().map(|(node, shard)| (shard, Arc::clone(node))).collect()
    }
}

/// The shards that can take partitions, each with the number that it has once all moves are finished.
pub(crate) struct Loads(BTreeMap<u32, u64>);

impl Loads {
    pub(crate) fn of(shards: impl IntoIterator<Item = u32>, topics: &[Topic]) -> Self {
        let mut loads: BTreeMap<u32, u64> = shards.into_iter().map(|shard| (shard, 0)).collect();
        for place in topics.iter().flat_map(planned_places) {
            loads.entry(place).and_modify(|load| *load += 1);
        }
        Self(loads)
    }

    /// Chooses the next shard of a partition, and notes it in the `planned` places of its topic. A topic that was
    /// created in one shard stays together. Others go where they have the fewest partitions.
    pub(crate) fn choose(
        &mut self,
        topic: &Topic,
        planned: &mut [u32],
        partition: PartitionId,
    ) -> Option<u32> {
        let rank = |shard: u32| {
            let own = planned.iter().filter(|&&place| place == shard).count();
            if topic.places.len() == 1 { usize::MAX - own } else { own }
        };
        let (&shard, load) = self.0.iter_mut().min_by_key(|(shard, load)| (rank(**shard), **load))?;
        *load += 1;
        *planned.get_mut(partition.0 as usize)? = shard;
        Some(shard)
    }
}

impl Shards {
    /// Returns what the current metadata know of local shards.
    pub(crate) async fn known(&self) -> Result<Known, BrokerError> {
        Ok(self.summary(|all| Known::of_places(all.local_places())).await?)
    }

    /// Gives a new topic its places. `spread` is what its creator has asked for.
    pub(crate) async fn place(&self, topic: &mut Topic, spread: Option<bool>) -> Result<(), BrokerError> {
        let Some(view) = self.view().filter(|_| topic.settings.is_local()) else {
            topic.places = places(self, topic, spread).await?;
            return Ok(());
        };
        let mut receivers = self.known().await?.receivers(&view);
        let mut ranked: Vec<u32> = receivers.keys().copied().collect();
        self.summary(|all| ranked.sort_by_key(|&shard| all.planned_in(shard))).await?;
        // Each place must have a partition. Otherwise a later one could land on a node that has long been removed.
        ranked.truncate(if spread == Some(false) { 1 } else { topic.settings.partitions as usize });
        if ranked.is_empty() {
            return Err(BrokerError::Away(NO_RECEIVER.to_owned()));
        }
        topic.places = ranked.into();
        receivers.retain(|shard, _| topic.places.contains(shard));
        let place = |(shard, node)| (shard, LocalPlace { node, is_forgotten: false });
        topic.nodes = receivers.into_iter().map(place).collect();
        Ok(())
    }

    /// Returns the owner of a shard. For a local shard that is away, that is its last node, without an address.
    pub(in crate::routing) async fn owner_of(&self, shard: u32) -> Option<Member> {
        let owner = self.view().and_then(|view| view.owner(shard).cloned());
        if owner.is_some() || !is_local_shard(shard) || self.served.borrow().contains_key(&shard) {
            return owner;
        }
        Some(Member::new(self.known().await.ok()?.node(shard)?, "", "", false))
    }

    /// Returns the error for a shard that has not answered, because of `why`.
    pub(crate) async fn away(&self, shard: u32, why: &str) -> BrokerError {
        if !is_local_shard(shard) {
            return BrokerError::Away(format!("shard {shard} is away: {why}"));
        }
        let (known, view) = (self.known().await.unwrap_or_default(), self.view());
        let owner = view.as_ref().and_then(|view| view.owner(shard)).map(|owner| &owner.id);
        let node = owner.or(known.node(shard)).map_or("?", |node| &**node);
        let what = match &view {
            _ if known.is_forgotten(shard) => "which was forgotten; it is about to begin anew".to_owned(),
            None => format!("and this broker lacks its directory shards/local-{shard}"),
            Some(_) if owner.is_some() => format!("which does not serve it now: {why}"),
            Some(view) if view.member(node).is_some() => format!(
                "which runs without its directory shards/local-{shard}: bring that back, or give it up with \
                 `narad cluster forget {node}`"
            ),
            Some(_) => "which is away".to_owned(),
        };
        BrokerError::Away(format!("a local partition lies on node {node}, {what}"))
    }
}

impl View {
    /// Returns the local partitions of `topics`, except those that were given up.
    pub(crate) fn local_partitions(&self, topics: &[Topic]) -> Vec<LocalPartition> {
        let known = Known::of(topics);
        let has_receiver = !known.receivers(self).is_empty();
        let describe = |topic: &Topic, (partition, shard): (PartitionId, u32)| {
            let last = topic.nodes.get(&shard).filter(|place| !place.is_forgotten)?;
            let owner = self.owner(shard).filter(|_| !known.is_forgotten(shard));
            let planned = topic.moves.iter().find(|one| one.partition == partition);
            let obstacle = match planned.filter(|one| self.owner(one.to).is_some()) {
                Some(one) => one.error.clone().map(Obstacle::MoveBlocked),
                None => (!has_receiver).then_some(Obstacle::NoReceiver),
            };
            let node = Arc::clone(owner.map_or(&last.node, |owner| &owner.id));
            Some(LocalPartition {
                topic: Arc::clone(&topic.name),
                partition,
                node,
                is_away: owner.is_none(),
                obstacle,
            })
        };
        let all = topics.iter().flat_map(|topic| topic.local_partitions().map(move |one| (topic, one)));
        all.filter_map(|(topic, one)| describe(topic, one)).collect()
    }
}
