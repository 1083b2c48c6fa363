//! Recent activity of each topic: messages produced and consumed, and the lag, over the last hour.
//!
//! The broker takes a sample every 30 seconds, so a page can plot the past hour as soon as it loads. Sampling opens no
//! log. A topic with no messages and no lag in that hour takes no memory here. Any other topic takes 4 KiB.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use narad_core::identity::Incarnation;
use narad_security::Caller;
use parking_lot::Mutex;

use super::{Observer, metrics::READING};
use crate::{
    routing::calls::{
        self,
        offset_groups::reports::offset_groups_here,
        totals::{Lags, TopicTotals},
    },
    shard::{MessageCount, PartitionGauges},
    tasks::periodically,
    topics::TopicEntry,
};

/// The time between two samples.
const INTERVAL: Duration = Duration::from_secs(30);
/// How many samples are kept: those of an hour.
const KEPT: usize = 120;

/// The recent activity of the topics that a caller may see.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Activity {
    /// The broker's time, in Unix milliseconds.
    pub now: i64,
    /// When the samples were taken, in Unix milliseconds.
    pub times: Vec<i64>,
    /// The topics, by name.
    pub topics: Vec<TopicActivity>,
}

/// The recent activity of one topic.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TopicActivity {
    /// The topic's name.
    pub topic: Arc<str>,
    /// Messages produced since the broker started.
    pub produced: u64,
    /// Messages given to consumers since the broker started, repeats included.
    pub consumed: u64,
    /// The lag of the slowest group, over all partitions. `None` if that is not known now.
    pub lag: Option<u64>,
    /// False if `lag` is an upper bound.
    pub is_lag_exact: bool,
    /// One sample for each entry of `Activity::times`; empty if all samples would be zero.
    pub samples: Vec<ActivitySample>,
}

/// What a topic did between two samples, and its lag at the later one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ActivitySample {
    /// Messages produced since the previous sample.
    pub produced: u64,
    /// Messages given to consumers since the previous sample.
    pub consumed: u64,
    /// The lag, as defined for [`TopicActivity::lag`]. If it was unknown, the last known lag.
    pub lag: u64,
    /// True if the lag was unknown.
    pub is_lag_unknown: bool,
}

/// The samples of the last hour.
#[derive(Debug, Default)]
pub(super) struct ActivityLog {
    samples: Mutex<Samples>,
    /// The lags by topic, and when their scan began. Locked during a scan.
    last_scan: tokio::sync::Mutex<Option<(Instant, Arc<ByTopic>)>>,
}

type ByTopic = HashMap<Arc<str>, Lags>;

#[derive(Debug, Default)]
struct Samples {
    times: VecDeque<i64>,
    topics: HashMap<Incarnation, TopicSamples>,
}

#[derive(Debug, Default)]
struct TopicSamples {
    /// The totals at the last sample.
    produced: u64,
    consumed: u64,
    /// The most recent samples. Earlier ones were zero.
    latest: VecDeque<ActivitySample>,
}

impl Samples {
    fn add(&mut self, time: i64, topics: &[(Incarnation, TopicActivity)]) {
        self.times.push_back(time);
        let surplus = self.times.len().saturating_sub(KEPT);
        self.times.drain(..surplus);
        let mut before = std::mem::take(&mut self.topics);
        for (id, now) in topics {
            let mut topic = before.remove(id).unwrap_or_default();
            topic.add(now);
            self.topics.insert(*id, topic);
        }
    }

    /// Returns how many samples are later than `since`.
    fn later_than(&self, since: i64) -> usize {
        self.times.iter().rev().take_while(|time| **time > since).count()
    }

    /// Returns the last `count` samples of a topic.
    fn of(&self, id: Incarnation, count: usize) -> Vec<ActivitySample> {
        let latest = self.topics.get(&id).map(|topic| &topic.latest);
        let Some(latest) = latest.filter(|latest| !latest.is_empty()) else { return Vec::new() };
        let missing = count.saturating_sub(latest.len());
        let skipped = latest.len().saturating_sub(count);
        let zeros = std::iter::repeat_n(ActivitySample::default(), missing);
        zeros.chain(latest.iter().skip(skipped).copied()).collect()
    }
}

impl TopicSamples {
    fn add(&mut self, now: &TopicActivity) {
        let sample = ActivitySample {
            produced: now.produced.saturating_sub(self.produced),
            consumed: now.consumed.saturating_sub(self.consumed),
            lag: now.lag.or(self.latest.back().map(|last| last.lag)).unwrap_or_default(),
            is_lag_unknown: now.lag.is_none(),
        };
        (self.produced, self.consumed) = (now.produced, now.consumed);
        let is_zero = |sample: &ActivitySample| *sample == ActivitySample::default();
        if self.latest.is_empty() && is_zero(&sample) {
            return;
        }
        self.latest.push_back(sample);
        if self.latest.len() > KEPT {
            self.latest.pop_front();
        }
        if self.latest.iter().all(is_zero) {
            self.latest = VecDeque::new();
        }
    }
}

impl Observer {
    /// Returns up to an hour of activity after `since` (Unix milliseconds) for the topics that `caller` may see.
    pub(crate) fn activity<'a>(&'a self, caller: &'a Caller, since: i64) -> BoxFuture<'a, Activity> {
        Box::pin(async move {
            let mut topics = self.activity_now().await;
            let seen = self.topics.all().into_iter().filter(|entry| caller.may_see(&entry.topic));
            let seen: HashSet<_> = seen.map(|entry| entry.topic.id).collect();
            topics.retain(|(id, _)| seen.contains(id));
            let samples = self.activity.samples.lock();
            let count = samples.later_than(since);
            let times =
                samples.times.iter().skip(samples.times.len().saturating_sub(count)).copied().collect();
            for (id, topic) in &mut topics {
                topic.samples = samples.of(*id, count);
            }
            let now = self.runtime.clock().unix_ms();
            Activity { now, times, topics: topics.into_iter().map(|(_, topic)| topic).collect() }
        })
    }

    /// Takes a sample of each topic.
    pub(crate) fn sample_activity(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let now = self.activity_now().await;
            self.activity.samples.lock().add(self.runtime.clock().unix_ms(), &now);
        })
    }

    /// Takes samples until the observer is dropped.
    pub(super) fn sample_periodically(self: &Arc<Self>) {
        periodically(self, INTERVAL, INTERVAL, |observer| async move { observer.sample_activity().await });
    }

    /// Returns the totals and the lag of each topic, without samples.
    async fn activity_now(&self) -> Vec<(Incarnation, TopicActivity)> {
        let (own, others) = tokio::join!(self.totals(), calls::totals::totals_of_others(&self.shards));
        let mut by_topic: HashMap<Incarnation, Vec<TopicTotals>> = HashMap::new();
        own.into_iter().chain(others).for_each(|totals| by_topic.entry(totals.id).or_default().push(totals));
        let of = |entry: Arc<TopicEntry>| {
            let nodes = by_topic.remove(&entry.topic.id).unwrap_or_default();
            let sum = |of: fn(&TopicTotals) -> u64| nodes.iter().map(of).fold(0, u64::saturating_add);
            let topic = Arc::clone(&entry.topic.name);
            let slowest = slowest(&nodes, entry.topic.settings.partitions);
            let lag = slowest.map(|lag| lag.messages);
            let is_lag_exact = slowest.is_none_or(|lag| lag.is_exact);
            let (produced, consumed) = (sum(|node| node.produced), sum(|node| node.consumed));
            (
                entry.topic.id,
                TopicActivity { topic, produced, consumed, lag, is_lag_exact, samples: Vec::new() },
            )
        };
        self.topics.all().into_iter().map(of).collect()
    }

    /// Scans all partitions for their lags. Requests that wait share the next scan, so that many of them cannot keep
    /// a scrape of the metrics waiting.
    async fn lags(&self) -> Arc<ByTopic> {
        let asked = Instant::now();
        let mut last_scan = self.activity.last_scan.lock().await;
        if let Some((_, lags)) = last_scan.as_ref().filter(|(begun, _)| *begun > asked) {
            return Arc::clone(lags);
        }
        let begun = Instant::now();
        let gauges = calls::reports::partition_gauges(&self.shards, READING, false).await;
        let mut lags: ByTopic = PartitionGauges::by_topic(&gauges)
            .filter_map(|(topic, partitions)| Some((Arc::clone(topic), lags_in(partitions)?)))
            .collect();
        for (topic, groups) in offset_groups_here(&self.shards, READING).await {
            let lags = lags.entry(topic.into()).or_default();
            for group in groups.values().filter(|group| !group.partitions.is_empty()) {
                lags.has_unknown |= group.unread().is_none();
                lags.of_offset_groups = lags.of_offset_groups.max(group.unread());
            }
        }
        Arc::clone(&last_scan.insert((begun, Arc::new(lags))).1)
    }

    /// Returns what this node has counted of each topic.
    pub(crate) async fn totals(&self) -> Vec<TopicTotals> {
        let lags = self.lags().await;
        let of = |entry: Arc<TopicEntry>| {
            let (mut produced, mut consumed) = (0u64, 0u64);
            for [(one, _), (other, _)] in entry.counters.iter().filter_map(|counters| counters.read()) {
                (produced, consumed) = (produced.saturating_add(one), consumed.saturating_add(other));
            }
            let lags = lags.get(&*entry.topic.name).cloned().unwrap_or_default();
            TopicTotals { id: entry.topic.id, produced, consumed, lags }
        };
        self.topics.all().into_iter().map(of).collect()
    }
}

/// Adds up the lag of each group with leases in these partitions of a topic. `None` if one of them is unknown.
fn lags_in(partitions: &[PartitionGauges]) -> Option<Lags> {
    let mut lags = Lags { partitions: u32::try_from(partitions.len()).ok()?, ..Lags::default() };
    for (group, lag) in partitions.iter().flat_map(PartitionGauges::lags) {
        let sum = lags.groups.entry(group).or_insert(MessageCount::ZERO);
        *sum = *sum + lag?;
    }
    lags.groups.retain(|_, lag| lag.messages > 0);
    Some(lags)
}

/// Returns the lag of the slowest group of a topic with so many `partitions`, if the `nodes` know all lags.
fn slowest(nodes: &[TopicTotals], partitions: u32) -> Option<MessageCount> {
    let nodes = || nodes.iter().map(|node| &node.lags);
    let covered: u64 = nodes().map(|lags| u64::from(lags.partitions)).sum();
    if covered != u64::from(partitions) || nodes().any(|lags| lags.has_unknown) {
        return None;
    }
    let mut groups = HashMap::new();
    for (group, lag) in nodes().flat_map(|lags| &lags.groups) {
        let sum = groups.entry(group).or_insert(MessageCount::ZERO);
        *sum = *sum + *lag;
    }
    let all = groups.into_values().chain(nodes().filter_map(|lags| lags.of_offset_groups));
    Some(all.max().unwrap_or(MessageCount::ZERO))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: Incarnation = Incarnation::new(1);

    fn now(produced: u64, lag: Option<u64>) -> [(Incarnation, TopicActivity); 1] {
        let topic = "t".into();
        [(
            TOPIC,
            TopicActivity { topic, produced, consumed: 0, lag, is_lag_exact: true, samples: Vec::new() },
        )]
    }

    fn sample(produced: u64, lag: u64) -> ActivitySample {
        ActivitySample { produced, consumed: 0, lag, is_lag_unknown: false }
    }

    #[test]
    fn samples_are_differences_and_end_with_the_latest_time() {
        let mut samples = Samples::default();
        samples.add(10, &now(0, Some(0)));
        samples.add(20, &now(7, Some(7)));
        samples.add(30, &now(9, None));

        let last = ActivitySample { is_lag_unknown: true, ..sample(2, 7) };
        assert_eq!(samples.of(TOPIC, 3), [sample(0, 0), sample(7, 7), last]);
        assert_eq!((samples.later_than(0), samples.later_than(20), samples.later_than(30)), (3, 1, 0));
        assert_eq!(samples.of(TOPIC, 1), [last]);
        assert_eq!(samples.of(Incarnation::new(2), 3), []);
    }

    #[test]
    fn an_hour_is_kept_and_an_idle_topic_takes_no_memory() {
        let mut samples = Samples::default();
        samples.add(0, &now(5, Some(0)));
        for time in 1..KEPT as i64 {
            samples.add(time, &now(5, Some(0)));
        }
        assert_eq!(samples.of(TOPIC, KEPT)[0], sample(5, 0));

        samples.add(KEPT as i64, &now(5, Some(0)));

        assert_eq!((samples.times.len(), samples.times[0]), (KEPT, 1));
        assert_eq!(samples.topics[&TOPIC].latest.capacity(), 0);
    }

    #[test]
    fn a_deleted_topic_is_forgotten() {
        let mut samples = Samples::default();
        samples.add(1, &now(5, Some(5)));
        samples.add(2, &[]);
        assert!(samples.topics.is_empty());
    }
}
