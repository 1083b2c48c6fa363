//! Consumer groups: creates, finds, lists and deletes them, and removes unused ones.
//!
//! The metastore is the source of truth for groups. They are also cached in memory, because every consume and every
//! retention sweep needs them. The queue owns a group's positions.

use std::{
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use narad_core::{format::Offset, identity::PartitionId, units::duration::millis};
use narad_meta::{Group, GroupStart, Topic, is_group_name};
use tokio::time::{sleep, timeout};

use crate::{
    Broker, BrokerError, PartitionReport,
    broker::Inner,
    shard::{
        catalog::TopicEntry,
        groups::{InUse, KnownGroup},
    },
};

/// The longest interval between two sweeps for unused groups.
const SWEEP: Duration = Duration::from_secs(30);
/// The stored time of last use may lag by the expiry divided by this: one hour for an expiry of seven days.
const STORED_PART: u32 = 168;
/// How long a new group waits for earlier messages to reach their partitions.
const ARRIVAL: Duration = Duration::from_secs(1);

/// A consumer group of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerGroup {
    /// Its name.
    pub name: Arc<str>,
    /// The start position that it was created with.
    pub start: GroupStart,
    /// Messages that it has not settled; `None` if that cannot be determined now.
    pub lag: Option<u64>,
    /// When it was last used, in Unix milliseconds.
    pub last_active_ms: i64,
}

impl Broker {
    /// Returns the group, and counts it as used. Creates it if `start` is given and there is none.
    ///
    /// # Errors
    /// `Invalid` for the name. `NoGroup` if there is none and `start` is `None`. See also
    /// [`create_group`](Self::create_group).
    pub(crate) async fn use_group(
        &self,
        entry: &Arc<TopicEntry>,
        name: &str,
        start: Option<GroupStart>,
    ) -> Result<(Arc<KnownGroup>, InUse<'_>), BrokerError> {
        let group = match (self.0.groups.find(entry.topic.id, name), start) {
            (Some(group), _) => group,
            // Boxed: this path is rare and would otherwise enlarge the future of every consume.
            (None, Some(start)) => Box::pin(self.create_group(entry, name, start)).await?.0,
            (None, None) => {
                check_name(name)?;
                return Err(no_group(&entry.topic, name));
            }
        };
        let in_use = group.begin(&**self.0.runtime.clock());
        Ok((group, in_use))
    }

    /// Creates a group, and returns it with true if it is new. The group receives every message that is acknowledged
    /// after this returns.
    ///
    /// # Errors
    /// `Invalid` for the name, `Meta` if the topic has too many groups. Also fails if a partition cannot be opened,
    /// because the group begins at its end.
    async fn create_group(
        &self,
        entry: &Arc<TopicEntry>,
        name: &str,
        start: GroupStart,
    ) -> Result<(Arc<KnownGroup>, bool), BrokerError> {
        check_name(name)?;
        if matches!(start, GroupStart::At(..0)) {
            return Err(BrokerError::invalid("start", "a time in Unix milliseconds is not negative"));
        }
        // A group that an earlier release created with such a time stays usable.
        if let (GroupStart::At(unix_ms), None) = (start, self.0.groups.find(entry.topic.id, name)) {
            crate::messages::produce::check_time("start", unix_ms)?;
        }
        let (broker, entry, name): (_, _, Arc<str>) = (self.clone(), Arc::clone(entry), name.into());
        self.change(async move {
            // Until the group is registered, retention must not delete the messages that it will receive.
            let _linking = broker.0.fanout.linking(entry.topic.id);
            let offsets = broker.offsets_of(&entry, start).await?;
            let clock = broker.0.runtime.clock();
            let (topic, last_active_ms) = (entry.topic.id, clock.unix_ms());
            let new = Group { topic, name, id: 0, start, offsets, last_active_ms };
            let wanted = new.clone();
            let group = broker.0.catalog.meta().create_group(&entry.topic.name, new).await?;
            let is_new = Group { id: 0, ..group.clone() } == wanted;
            let known = broker.0.groups.insert(KnownGroup::new(group, &**clock, Duration::ZERO));
            broker.load_positions(&entry).await?;
            Ok((known, is_new))
        })
        .await
    }

    /// Stores a group of a restored topic. It keeps its id and does not expire right away, however long it was idle.
    pub(crate) async fn insert_group(&self, entry: &TopicEntry, group: Group) -> Result<(), BrokerError> {
        let clock = self.0.runtime.clock();
        let group = Group { last_active_ms: clock.unix_ms(), ..group };
        let group = self.0.catalog.meta().create_group(&entry.topic.name, group).await?;
        self.0.groups.insert(KnownGroup::new(group, &**clock, Duration::ZERO));
        Ok(())
    }

    /// Returns where a new group begins, by partition.
    async fn offsets_of(&self, entry: &TopicEntry, start: GroupStart) -> Result<Arc<[Offset]>, BrokerError> {
        let partitions = (0..entry.topic.settings.partitions).map(PartitionId);
        match start {
            GroupStart::Earliest => {
                // What retention deletes from now on counts as lost, even if the group never consumes.
                let (_, reports) = self.look_at(&entry.topic, None, None).await?;
                let oldest = reports.iter().map(|report| Some(report.stats.as_ref()?.oldest));
                Ok(oldest.collect::<Option<_>>().unwrap_or_default())
            }
            GroupStart::Latest => {
                // The group must not get messages that were accepted earlier, so wait for them to reach their
                // partitions.
                _ = timeout(ARRIVAL, self.0.produce_logs.clear_of(entry.topic.id)).await;
                self.ends_of(entry).await
            }
            GroupStart::At(unix_ms) => {
                let mut offsets = Vec::new();
                for partition in partitions {
                    offsets.push(self.offset_at(&entry.topic.name, partition, unix_ms).await?.offset);
                }
                Ok(offsets.into())
            }
        }
    }

    /// Loads the positions of a topic's groups, which retention needs. A partition that fails stops no other.
    pub(crate) async fn load_positions(&self, entry: &TopicEntry) -> Result<(), BrokerError> {
        let (queues, spec) = (Arc::clone(&self.0.queues), Arc::clone(entry.spec()?));
        let load = move || {
            let mut outcome = Ok(());
            for partition in (0..spec.partitions).map(PartitionId) {
                outcome = outcome.and(queues.load(&spec, partition));
            }
            outcome
        };
        Ok(self.0.runtime.run_blocking(&entry.topic.name, load).await?)
    }

    /// Creates a group, unless it already exists with the same start. Returns it, and whether it is new.
    ///
    /// # Errors
    /// As [`create_group`](Self::create_group); `GroupExists` if it exists with another start.
    pub(crate) async fn ensure_group(
        &self,
        topic: &str,
        name: &str,
        start: GroupStart,
    ) -> Result<(ConsumerGroup, bool), BrokerError> {
        let entry = self.0.catalog.topic(topic).await?;
        let (group, is_new) = match self.0.groups.find(entry.topic.id, name) {
            Some(group) => (group, false),
            None => self.create_group(&entry, name, start).await?,
        };
        if group.record.start != start {
            return Err(BrokerError::GroupExists {
                topic: Arc::clone(&entry.topic.name),
                group: name.to_owned(),
            });
        }
        Ok((self.describe_group(&entry, &group).await, is_new))
    }

    /// Returns the groups of a topic, sorted by name.
    pub(crate) async fn groups(&self, topic: &str) -> Result<Vec<ConsumerGroup>, BrokerError> {
        let entry = self.0.catalog.topic(topic).await?;
        let mut groups = Vec::new();
        for group in self.0.groups.of(entry.topic.id) {
            groups.push(self.describe_group(&entry, &group).await);
        }
        Ok(groups)
    }

    async fn describe_group(&self, entry: &TopicEntry, group: &KnownGroup) -> ConsumerGroup {
        let lag = self.look_at(&entry.topic, None, Some(group)).await;
        let known = |partition: &PartitionReport| partition.stats.is_some().then(|| partition.lag());
        let lag = lag.ok().and_then(|(_, partitions)| partitions.iter().map(known).sum());
        ConsumerGroup {
            name: Arc::clone(&group.record.name),
            start: group.record.start,
            lag,
            last_active_ms: group.last_active_ms(&**self.0.runtime.clock()),
        }
    }

    /// Deletes a group. Its leases end, and waiting consumers get an empty answer.
    ///
    /// # Errors
    /// `NoGroup`.
    pub(crate) async fn delete_group(&self, topic: &str, name: &str) -> Result<(), BrokerError> {
        let entry = self.0.catalog.topic(topic).await?;
        let group = self.existing_group(&entry.topic, name)?;
        self.remove_group(&entry, &group).await
    }

    async fn remove_group(
        &self,
        entry: &Arc<TopicEntry>,
        group: &Arc<KnownGroup>,
    ) -> Result<(), BrokerError> {
        let (broker, entry, group) = (self.clone(), Arc::clone(entry), Arc::clone(group));
        self.change(async move {
            broker.0.catalog.meta().delete_group(group.record.clone()).await?;
            broker.0.groups.remove(&group.record);
            if let Ok(topic) = entry.queue() {
                broker.0.queues.forget_group(&group.queue_of(topic));
            }
            Ok(())
        })
        .await
    }

    /// Removes groups that were not used for `expiry`, until the broker is dropped. Zero keeps them for ever.
    pub(crate) fn remove_unused_groups(&self, expiry: Duration) {
        let broker: Weak<Inner> = Arc::downgrade(&self.0);
        let pause = if expiry.is_zero() { SWEEP } else { (expiry / 4).min(SWEEP) };
        tokio::spawn(async move {
            loop {
                sleep(pause).await;
                let Some(broker) = broker.upgrade().map(Self) else { return };
                broker.sweep_groups(expiry).await;
            }
        });
    }

    async fn sweep_groups(&self, expiry: Duration) {
        let clock = &**self.0.runtime.clock();
        let mut used = Vec::new();
        for group in self.0.groups.all() {
            let is_unused = !expiry.is_zero() && group.idle_ms(clock) >= millis(expiry);
            if is_unused && clock.monotonic() >= group.kept_until {
                self.remove_unused(&group).await;
                continue;
            }
            let (used_now, stored) = (group.record_now(clock), &group.stored_active_ms);
            let active = used_now.last_active_ms;
            let slack = millis((expiry / STORED_PART).max(SWEEP));
            if active.saturating_sub(stored.load(Ordering::Relaxed)) > slack {
                stored.store(active, Ordering::Relaxed);
                used.push(used_now);
            }
        }
        if !used.is_empty()
            && let Err(error) = self.0.catalog.meta().touch_groups(used).await
        {
            tracing::debug!(%error, "the last use of consumer groups could not be stored");
        }
    }

    async fn remove_unused(&self, group: &Arc<KnownGroup>) {
        let topics = self.0.catalog.entries();
        let Some(entry) = topics.iter().find(|entry| entry.topic.id == group.record.topic) else { return };
        let (topic, name) = (&entry.topic.name, &group.record.name);
        let unread = self.describe_group(entry, group).await.lag;
        match self.remove_group(entry, group).await {
            Ok(()) if unread.is_none() => {
                tracing::warn!(%topic, group = %name, "removed an unused consumer group whose lag is not known");
            }
            Ok(()) if unread != Some(0) => {
                tracing::warn!(%topic, group = %name, unread, "removed an unused consumer group that had not read all messages");
            }
            Ok(()) => tracing::info!(%topic, group = %name, "removed an unused consumer group"),
            Err(error) => {
                tracing::warn!(%topic, group = %name, %error, "an unused consumer group could not be removed")
            }
        }
    }

    /// Stores when each group was last used. Called at shutdown.
    pub(crate) async fn store_uses_of_groups(&self) {
        let clock = &**self.0.runtime.clock();
        let used: Vec<Group> = self.0.groups.all().iter().map(|group| group.record_now(clock)).collect();
        if !used.is_empty() {
            // If this fails, the groups only expire a little earlier.
            _ = self.0.catalog.meta().touch_groups(used).await;
        }
    }

    /// Returns the group of this name.
    ///
    /// # Errors
    /// `NoGroup`.
    pub(crate) fn existing_group(&self, topic: &Topic, name: &str) -> Result<Arc<KnownGroup>, BrokerError> {
        self.0.groups.find(topic.id, name).ok_or_else(|| no_group(topic, name))
    }
}

fn check_name(name: &str) -> Result<(), BrokerError> {
    if is_group_name(name) {
        return Ok(());
    }
    let reason = format!("\"{name}\" is not a name: 1 to 64 of A-Z a-z 0-9 . _ -, and neither . nor ..");
    Err(BrokerError::invalid("group", reason))
}

fn no_group(topic: &Topic, name: &str) -> BrokerError {
    BrokerError::NoGroup { topic: Arc::clone(&topic.name), group: name.to_owned() }
}
