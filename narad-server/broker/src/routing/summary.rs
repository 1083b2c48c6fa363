//! Answers the questions about all topics that come with each change: how full the shards are, which partitions move,
//! and which names are taken. It reads only the topics that have changed since the last question.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use futures_util::future::BoxFuture;
use narad_core::identity::{Incarnation, PartitionId};
use narad_meta::{LocalPlace, MetaError, Topic};

use super::{Shards, planned_places};
use crate::shard::{Metadata, Seen};

/// What all topics together say.
#[derive(Default)]
pub(crate) struct Summary {
    seen: Seen,
    /// The records as they were counted, by their name in lower case.
    topics: HashMap<String, Arc<Topic>>,
    names: HashMap<Incarnation, Arc<str>>,
    partitions: Tally<u32>,
    planned: Tally<u32>,
    owners: Tally<Arc<str>>,
    /// A local shard, its node, and whether it is forgotten.
    local_places: Tally<(u32, Arc<str>, bool)>,
    /// The names of the topics that have each dead-letter topic.
    senders: HashMap<Arc<str>, BTreeSet<Arc<str>>>,
    moving: BTreeMap<Arc<str>, Arc<Topic>>,
}

impl Shards {
    /// Asks the summary of the current metadata.
    pub(crate) async fn summary<T>(&self, ask: impl FnOnce(&Summary) -> T) -> Result<T, MetaError> {
        // Every receive of SQS asks, so the usual case takes only the read lock.
        let summary = self.summary.read().await;
        if summary.seen.covers(self.version()) {
            return Ok(ask(&summary));
        }
        drop(summary);
        let mut summary = self.summary.write().await;
        summary.catch_up(&self.meta).await?;
        Ok(ask(&summary))
    }
}

impl Summary {
    /// Returns how many partitions a shard keeps.
    pub(crate) fn partitions_in(&self, shard: u32) -> u64 {
        self.partitions.of(&shard)
    }

    /// Returns how many partitions each of the first `count` shards keeps.
    pub(crate) fn loads(&self, count: usize) -> Vec<u64> {
        (0..).take(count).map(|shard| self.partitions_in(shard)).collect()
    }

    /// Returns how many partitions a shard keeps once all moves are finished.
    pub(crate) fn planned_in(&self, shard: u32) -> u64 {
        self.planned.of(&shard)
    }

    /// Returns how many topics a user owns.
    pub(crate) fn owned_by(&self, user: &Arc<str>) -> u64 {
        self.owners.of(user)
    }

    /// Returns the name of the topic that is called `name`, ignoring ASCII case.
    pub(crate) fn name_like(&self, name: &str) -> Option<Arc<str>> {
        self.topics.get(&name.to_ascii_lowercase()).map(|topic| Arc::clone(&topic.name))
    }

    /// Returns the name of the topic with this id.
    pub(crate) fn name_of(&self, id: Incarnation) -> Option<Arc<str>> {
        self.names.get(&id).cloned()
    }

    /// Returns the names of the topics with this [first id](Topic::first_id). It looks at each topic.
    pub(crate) fn lives_of(&self, first_id: Incarnation) -> Vec<Arc<str>> {
        let found = self.topics.values().filter(|topic| topic.first_id() == first_id);
        found.map(|topic| Arc::clone(&topic.name)).collect()
    }

    /// Returns the names of the topics whose dead-letter topic is `target`, in order.
    pub(crate) fn dead_letter_senders(&self, target: &str) -> impl Iterator<Item = Arc<str>> {
        self.senders.get(target).into_iter().flatten().cloned()
    }

    /// Returns the names of the topics whose table has `key`. It looks at each topic.
    pub(crate) fn with_table_key(&self, key: &str) -> Vec<Arc<str>> {
        let found = self.topics.values().filter(|topic| topic.table.contains_key(key));
        found.map(|topic| Arc::clone(&topic.name)).collect()
    }

    /// Returns the topics that have moves, sorted by name.
    pub(crate) fn moving(&self) -> Vec<Arc<Topic>> {
        self.moving.values().cloned().collect()
    }

    /// Returns what the topics know of local shards. A shard comes more than once if they disagree.
    pub(crate) fn local_places(&self) -> impl Iterator<Item = (u32, LocalPlace)> {
        let places = self.local_places.0.keys().cloned();
        places.map(|(shard, node, is_forgotten)| (shard, LocalPlace { node, is_forgotten }))
    }

    /// If this fails or is dropped, the next call reads the same topics again.
    fn catch_up<'a>(&'a mut self, meta: &'a Metadata) -> BoxFuture<'a, Result<(), MetaError>> {
        Box::pin(async move {
            let (changed, seen) = meta.since(self.seen);
            if let Some(changed) = changed {
                for name in changed.topics() {
                    match meta.topic(name).await? {
                        Some(topic) => self.insert(topic),
                        None if self.name_like(name).as_ref() == Some(name) => self.remove(name),
                        None => {}
                    }
                }
            } else {
                let topics = meta.all_topics().await?;
                *self = Self::default();
                topics.into_iter().for_each(|topic| self.insert(topic));
            }
            self.seen = seen;
            Ok(())
        })
    }

    fn insert(&mut self, topic: Topic) {
        self.remove(&topic.name);
        let topic = Arc::new(topic);
        self.count(&topic, 1);
        self.names.insert(topic.id, Arc::clone(&topic.name));
        if let Some(target) = &topic.settings.dead_letter {
            self.senders.entry(Arc::clone(target)).or_default().insert(Arc::clone(&topic.name));
        }
        if !topic.moves.is_empty() {
            self.moving.insert(Arc::clone(&topic.name), Arc::clone(&topic));
        }
        self.topics.insert(topic.name.to_ascii_lowercase(), topic);
    }

    fn remove(&mut self, name: &str) {
        let Some(topic) = self.topics.remove(&name.to_ascii_lowercase()) else { return };
        self.count(&topic, -1);
        self.names.remove(&topic.id);
        if let Some(target) = &topic.settings.dead_letter
            && let Some(senders) = self.senders.get_mut(target)
            && senders.remove(&topic.name)
            && senders.is_empty()
        {
            self.senders.remove(target);
        }
        self.moving.remove(&topic.name);
    }

    fn count(&mut self, topic: &Topic, step: i64) {
        let partitions = (0..topic.settings.partitions).map(PartitionId);
        self.partitions.add(partitions.map(|partition| topic.shard_of(partition)), step);
        self.planned.add(planned_places(topic), step);
        self.owners.add(topic.owner.clone(), step);
        let places = topic.nodes.iter().map(|(&shard, one)| (shard, Arc::clone(&one.node), one.is_forgotten));
        self.local_places.add(places, step);
    }
}

/// Counts by key. It keeps no key whose count is 0.
#[derive(Default)]
struct Tally<K>(BTreeMap<K, u64>);

impl<K: Ord> Tally<K> {
    fn of(&self, key: &K) -> u64 {
        self.0.get(key).copied().unwrap_or(0)
    }

    fn add(&mut self, keys: impl IntoIterator<Item = K>, step: i64) {
        for key in keys {
            _ = match self.of(&key).saturating_add_signed(step) {
                0 => self.0.remove(&key),
                count => self.0.insert(key, count),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use narad_meta::{GivenSettings, MoveStep};
    use serde_json::{from_value, json};

    use super::*;
    use crate::{NewTopic, tests::start};

    #[tokio::test]
    async fn the_summary_follows_what_topics_gain_and_lose() {
        let (broker, session) = start().await;
        let shards = &broker.0.shards;
        let create = async |name: &str, settings| {
            let settings = from_value(settings).unwrap();
            session.create_topic(NewTopic { name: name.to_owned(), settings, ..NewTopic::default() }).await
        };
        let facts = async || {
            let ask = |all: &Summary| {
                json!({
                    "partitions": all.loads(2),
                    "planned": [all.planned_in(0), all.planned_in(1)],
                    "moving": all.moving().len(),
                    "senders": Vec::from_iter(all.dead_letter_senders("dead")),
                    "name": all.name_like("ORDERS"),
                })
            };
            shards.summary(ask).await.unwrap()
        };
        create("dead", json!({"partitions": 1})).await.unwrap();
        let first = create("orders", json!({"partitions": 2, "dead_letter": "dead"})).await.unwrap();
        facts().await;

        let more: GivenSettings = from_value(json!({"partitions": 3})).unwrap();
        shards.meta.update_topic("orders", first.id, more.into()).await.unwrap();
        shards.meta.step_move("orders", first.id, MoveStep::Order(vec![(PartitionId(0), 1)])).await.unwrap();
        let grown = facts().await;
        session.delete_topic(&first).await.unwrap();
        create("Orders", json!({"partitions": 1})).await.unwrap();

        assert_eq!(
            grown,
            json!({"partitions": [4, 0], "planned": [3, 1], "moving": 1, "senders": ["orders"], "name": "orders"})
        );
        assert_eq!(
            facts().await,
            json!({"partitions": [2, 0], "planned": [2, 0], "moving": 0, "senders": [], "name": "Orders"})
        );
    }
}
