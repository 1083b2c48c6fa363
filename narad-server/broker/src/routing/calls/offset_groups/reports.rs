//! Reports offset groups with their members and their lag.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use futures_util::future::{BoxFuture, join_all};
use narad_core::{format::Offset, identity::PartitionId};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::upkeep::shown_name;
use crate::{
    BrokerError,
    routing::{
        At, Call, Shards, TopicRef, answered,
        calls::{
            offset_groups::upkeep::used_tables_here,
            {self},
        },
        metadata::SPREAD,
    },
    shard::{GroupMember, Hosted, Scope, Tables},
};

/// How long a scrape waits for the tables, and then for the partitions.
const SCRAPE_WAIT: Duration = Duration::from_millis(1500);

/// A group that reads a topic by offset, through a front end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OffsetGroup {
    /// The name of its front end, a colon, and its name there.
    pub name: String,
    /// The members that have asked for this topic. Each shows only this topic.
    pub members: Vec<GroupMember>,
    /// The partitions in which it has a position, in order.
    pub partitions: Vec<GroupPartition>,
    /// When it was last used, in Unix milliseconds.
    pub last_active_ms: i64,
    /// The kept offsets of the partitions in which it has no position; `None` if that is not known now.
    pub lag_elsewhere: Option<u64>,
}

/// The position of an offset group in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupPartition {
    /// The partition.
    pub partition: PartitionId,
    /// The next offset that the group reads.
    pub offset: Offset,
    /// The kept offsets from there to the high watermark; `None` if that is not known now.
    pub lag: Option<u64>,
}

impl OffsetGroup {
    /// Adds up its lags in all partitions of the topic. Returns `None` if one is not known, or if the group has no position.
    pub fn lag(&self) -> Option<u64> {
        let lags = self.partitions.iter().map(|partition| partition.lag);
        let sum = lags.reduce(|sum, lag| Some(sum?.saturating_add(lag?)))??;
        Some(sum.saturating_add(self.lag_elsewhere?))
    }

    /// The topic has `count` partitions.
    fn measure(&mut self, count: u32, kept: impl Fn(PartitionId) -> Option<Range<Offset>>) {
        for one in &mut self.partitions {
            one.lag = kept(one.partition).map(|kept| kept.end.since(one.offset.max(kept.start)));
        }
        let has_none =
            |partition: &_| self.partitions.binary_search_by_key(partition, |one| one.partition).is_err();
        let mut others = (0..count).map(PartitionId).filter(has_none).map(kept);
        self.lag_elsewhere = others
            .try_fold(0_u64, |sum, kept| kept.map(|kept| sum.saturating_add(kept.end.since(kept.start))));
    }
}

/// Offset groups by topic, and then by name.
type ByTopic = BTreeMap<String, BTreeMap<String, OffsetGroup>>;

/// Returns the offset groups of a topic, sorted by name. Those whose coordinator is away are left out.
pub(crate) fn offset_groups<'a>(
    shards: &'a Arc<Shards>,
    hosted: &'a Hosted,
) -> BoxFuture<'a, Result<Vec<OffsetGroup>, BrokerError>> {
    Box::pin(async move {
        let numbers: Vec<u32> = shards.coordinating_shards().await?.into_iter().collect();
        let call = ListOffsetGroups { topic: TopicRef::of(&hosted.topic) };
        let answers = shards.call_each(&numbers, call, SPREAD).await;
        let mut groups: Vec<_> = answers.into_iter().flatten().flatten().collect();
        if groups.is_empty() {
            return Ok(groups);
        }
        groups.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        let reports = calls::reports::stats(shards, hosted, None, None).await?;
        let known = reports.iter().filter(|report| report.stats.is_some());
        let kept: BTreeMap<_, _> = known.map(|one| (one.partition, one.oldest()..one.end())).collect();
        let count = hosted.topic.settings.partitions;
        groups.iter_mut().for_each(|group| group.measure(count, |partition| kept.get(&partition).cloned()));
        Ok(groups)
    })
}

/// Returns the offset groups that this process coordinates, for the metrics. Opens no log, and answers within seconds.
pub(crate) fn offset_groups_here(shards: &Arc<Shards>) -> BoxFuture<'_, ByTopic> {
    Box::pin(async move {
        let mut groups = ByTopic::new();
        let mut numbers = BTreeSet::new();
        let mut counts = BTreeMap::new();
        let collect = async {
            for tables in used_tables_here(shards).await {
                _ = collect_groups(shards, &tables, None, &mut groups).await;
            }
            for topic in groups.keys() {
                let Ok(Some(hosted)) = shards.topic(topic).await else { continue };
                numbers.extend(hosted.topic.shards());
                counts.insert(topic.clone(), hosted.topic.settings.partitions);
            }
        };
        _ = timeout(SCRAPE_WAIT, collect).await;
        let call = KeptOffsets { topics: groups.keys().cloned().collect() };
        let asked = numbers.iter().map(|&shard| {
            let answer = timeout(SCRAPE_WAIT, shards.call(shard, call.clone(), Duration::ZERO));
            async move { answer.await.ok()?.ok() }
        });
        let mut kept = BTreeMap::<String, BTreeMap<_, _>>::new();
        let answers = join_all(asked.collect::<Vec<_>>()).await;
        for (topic, partition, offsets) in answers.into_iter().flatten().flatten() {
            kept.entry(topic).or_default().insert(partition, offsets);
        }
        for (topic, groups) in &mut groups {
            let kept = |partition| kept.get(topic)?.get(&partition).cloned();
            let Some(&count) = counts.get(topic) else { continue };
            groups.values_mut().for_each(|group| group.measure(count, kept));
        }
        groups
    })
}

/// Adds the groups of `tables` to `groups`, without their lag: those of one topic, or all.
async fn collect_groups(
    shards: &Shards,
    tables: &Tables,
    only: Option<&str>,
    groups: &mut ByTopic,
) -> Result<(), BrokerError> {
    let is_wanted = |topic: &&str| only.is_none_or(|only| only == *topic);
    for (name, scope, positions) in tables.positions(None).await? {
        if !tables.is_reader(&name, &scope, &positions) {
            continue;
        }
        let Some((topic, name)) = scope.topic().filter(is_wanted).zip(shown_name(&name)) else {
            continue;
        };
        if shards.topic(topic).await?.is_none_or(|hosted| Scope::of(&hosted.topic) != scope) {
            continue;
        }
        let group = group_in(groups, topic, name);
        let offsets = positions.offsets().into_iter();
        group.partitions =
            offsets.map(|(partition, offset)| GroupPartition { partition, offset, lag: None }).collect();
        group.last_active_ms = positions.used_ms().unwrap_or_default();
    }
    let now_ms = shards.runtime.clock().unix_ms();
    for (name, members) in tables.presence.all() {
        let Some(name) = shown_name(&name) else { continue };
        for mut member in members {
            for (topic, partitions) in std::mem::take(&mut member.topics) {
                if is_wanted(&topic.as_str()) {
                    let group = group_in(groups, &topic, name.clone());
                    group.last_active_ms = now_ms;
                    group
                        .members
                        .push(GroupMember { topics: [(topic, partitions)].into(), ..member.clone() });
                }
            }
        }
    }
    Ok(())
}

fn group_in<'a>(groups: &'a mut ByTopic, topic: &str, name: String) -> &'a mut OffsetGroup {
    groups.entry(topic.to_owned()).or_default().entry(name).or_insert_with_key(|name| OffsetGroup {
        name: name.clone(),
        members: Vec::new(),
        partitions: Vec::new(),
        last_active_ms: 0,
        lag_elsewhere: None,
    })
}

#[derive(Clone, Serialize, Deserialize)]
pub(in crate::routing) struct ListOffsetGroups {
    topic: TopicRef,
}

impl Call for ListOffsetGroups {
    const NAME: &'static str = "offset_groups";
    const NEEDS_PARTITIONS: bool = false;
    type Answer = Vec<OffsetGroup>;

    async fn run(self, at: &At) -> Result<Self::Answer, BrokerError> {
        at.check_proof()?;
        let mut groups = ByTopic::new();
        collect_groups(&at.shards, &at.served.tenure.tables, Some(&self.topic.name), &mut groups).await?;
        Ok(groups.into_values().flat_map(BTreeMap::into_values).collect())
    }
}

/// Asks for the oldest offset and the high watermark of each partition. Unlike a report, this is no read of the topics.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::routing) struct KeptOffsets {
    topics: BTreeSet<String>,
}

impl Call for KeptOffsets {
    const NAME: &'static str = "kept_offsets";
    type Answer = Vec<(String, PartitionId, Range<Offset>)>;

    async fn run(self, at: &At) -> Result<Self::Answer, BrokerError> {
        let all = at.shard().partition_gauges(Duration::ZERO, Arc::default()).await.into_iter();
        let wanted = all.filter(|one| self.topics.contains(&*one.topic));
        Ok(wanted.filter_map(|one| Some((one.topic.to_string(), one.partition, one.kept?))).collect())
    }
}

answered!(ListOffsetGroups, KeptOffsets);
