//! Finds the slowest offset group in each partition. It stands in for a default group that nobody uses, so that a topic
//! which is read only by offset raises no false alert.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, join_all};
use narad_core::{format::Offset, identity::PartitionId};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::{
    BrokerError,
    routing::{At, Call, Shards},
    shard::{LowestPositions, Scope},
};

/// How long a report waits for the metadata, and then for the coordinators.
const WAIT: Duration = Duration::from_millis(500);

type Lowest = BTreeMap<PartitionId, Offset>;

fn lower(lowest: &mut Lowest, other: Lowest) {
    for (partition, offset) in other {
        lowest.entry(partition).and_modify(|lowest| *lowest = offset.min(*lowest)).or_insert(offset);
    }
}

impl Shards {
    /// Returns the lowest positions that the coordinators of all nodes know. One that does not answer is left out.
    pub(in crate::routing) fn lowest_positions(self: &Arc<Self>) -> BoxFuture<'_, LowestPositions> {
        Box::pin(async move {
            let shards = timeout(WAIT, self.coordinating_shards()).await.unwrap_or_default();
            let ask = |shard| timeout(WAIT, self.call(shard, FindLowest {}, Duration::ZERO));
            let answers = join_all(shards.into_iter().map(ask).collect::<Vec<_>>()).await;
            let mut all = LowestPositions::new();
            for (topic, lowest) in answers.into_iter().flatten().flatten().flatten() {
                lower(all.entry(topic).or_default(), lowest);
            }
            all
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(in crate::routing) struct FindLowest {}

impl Call for FindLowest {
    const NAME: &'static str = "lowest_positions";
    type Answer = LowestPositions;

    fn needs_partitions(&self) -> bool {
        false
    }

    async fn run(self, at: &At) -> Result<LowestPositions, BrokerError> {
        let mut by_scope = BTreeMap::<Scope, Lowest>::new();
        for (_, scope, positions) in at.served.tenure.tables.positions(None).await? {
            lower(by_scope.entry(scope).or_default(), positions.offsets());
        }
        let mut all = LowestPositions::new();
        for (scope, lowest) in by_scope {
            let Some(topic) = scope.topic() else { continue };
            if at.shards.topic(topic).await?.is_some_and(|hosted| Scope::of(&hosted.topic) == scope) {
                all.insert(topic.to_owned(), lowest);
            }
        }
        Ok(all)
    }
}
