//! The state of one topic: its directory, its open logs, cached facts about its closed ones, its consumers.
//!
//! Lock order: a guard of the directory, then any of the maps. The maps are never locked across file I/O.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak, atomic::AtomicBool},
    time::Duration,
};

use foldhash::HashMap;
use parking_lot::{Mutex, RwLock};

use super::{
    TopicSpec,
    cold_partition::ColdPartition,
    consumer_state::TopicPositions,
    directory::{Directory, Tenant},
    open_log::OpenLog,
    side_by_side::{MOST_SYNCING, side_by_side},
};
use crate::{
    Result,
    format::Offset,
    identity::{Incarnation, PartitionId},
    log::KnownCodecs,
    plugin::CompactionPolicy,
};

#[derive(Debug)]
pub(super) struct Topic {
    pub(super) directory: Arc<Directory>,
    pub(super) consumers: Arc<TopicPositions>,
    logs: RwLock<HashMap<PartitionId, Arc<OpenLog>>>,
    /// What the cold walk remembers of closed partitions.
    pub(super) cold: Mutex<HashMap<PartitionId, ColdPartition>>,
    /// The known codecs of each partition's sealed segments.
    pub(super) codecs: Mutex<HashMap<PartitionId, KnownCodecs>>,
    /// The partitions whose files were missing when they were last used.
    pub(super) missing: Mutex<BTreeSet<PartitionId>>,
    /// The partitions whose last open has failed, or still runs.
    pub(super) unopened: Mutex<BTreeSet<PartitionId>>,
    /// True if any partition has a consumer position; `None` until the files were looked at.
    pub(super) consumed: Mutex<Option<bool>>,
    /// Taken before `logs`.
    settings: Mutex<Settings>,
    /// See [`Store::keep_open`](super::Store::keep_open).
    pub(super) wanted_at: Mutex<Duration>,
    /// True while a codec of the topic is being maintained.
    pub(super) maintaining: AtomicBool,
}

/// The settings of the topic's logs.
#[derive(Debug, Default)]
struct Settings {
    /// The settings of the last open, with later changes applied.
    spec: Option<TopicSpec>,
    /// See [`Store::prefer`](super::Store::prefer).
    preferred: Option<(Incarnation, Weak<TopicSpec>)>,
}

impl Settings {
    /// Returns the preferred spec of the incarnation, or else `given`.
    fn newest(&self, given: &TopicSpec) -> TopicSpec {
        self.preferred(given.incarnation).as_deref().unwrap_or(given).clone()
    }

    fn preferred(&self, incarnation: Incarnation) -> Option<Arc<TopicSpec>> {
        self.preferred.as_ref().filter(|(id, _)| *id == incarnation)?.1.upgrade()
    }
}

impl Topic {
    pub(super) fn new(name: Arc<str>) -> Arc<Self> {
        Arc::new_cyclic(|topic: &Weak<Self>| {
            let directory = Arc::new(Directory::new(name, topic.clone()));
            Self {
                consumers: Arc::new(TopicPositions::new(directory.clone())),
                directory,
                logs: RwLock::default(),
                cold: Mutex::default(),
                codecs: Mutex::default(),
                missing: Mutex::default(),
                unopened: Mutex::default(),
                consumed: Mutex::default(),
                settings: Mutex::default(),
                wanted_at: Mutex::default(),
                maintaining: AtomicBool::new(false),
            }
        })
    }

    pub(super) fn name(&self) -> &Arc<str> {
        &self.directory.name
    }

    /// Returns true if the topic has no logs, positions or spec, and `self` is the only way to reach it.
    pub(super) fn is_unused(self: &Arc<Self>) -> bool {
        // Check the topic first, because its holder could still clone `consumers`. Nothing else refers to the directory.
        Arc::strong_count(self) == 1
            && Arc::strong_count(&self.consumers) == 1
            && self.consumers.is_empty()
            && self.open_count() == 0
            && self.settings.lock().spec.is_none()
    }

    /// Returns the partition's log if it is open and belongs to this incarnation.
    pub(super) fn find(&self, incarnation: Incarnation, partition: PartitionId) -> Option<Arc<OpenLog>> {
        let logs = self.logs.read();
        logs.get(&partition).filter(|open| open.serves(incarnation)).cloned()
    }

    /// Returns the partition's log, of any incarnation, if it is in the map.
    pub(super) fn log_of(&self, partition: PartitionId) -> Option<Arc<OpenLog>> {
        self.logs.read().get(&partition).cloned()
    }

    /// Returns the high watermark of each of `partitions` whose log is open, and counts these as used at `now`.
    pub(super) fn ends(
        &self,
        incarnation: Incarnation,
        partitions: &[PartitionId],
        now: Duration,
    ) -> Vec<Option<Offset>> {
        let logs = self.logs.read();
        let end = |partition| {
            let open = logs.get(partition).filter(|open| open.serves(incarnation))?;
            open.touch(now);
            Some(open.log.high_watermark())
        };
        partitions.iter().map(end).collect()
    }

    /// Returns all logs that are open now.
    pub(super) fn open_logs(&self) -> Vec<Arc<OpenLog>> {
        self.logs.read().values().cloned().collect()
    }

    /// Returns how many logs are open.
    pub(super) fn open_count(&self) -> usize {
        self.logs.read().len()
    }

    /// Retires every incarnation except `id` that has an open log.
    pub(super) fn retire_others(&self, id: Incarnation) {
        let mut others: Vec<_> = self.open_logs().iter().map(|open| open.incarnation).collect();
        others.retain(|&other| other != id);
        others.dedup();
        for other in others {
            self.retire(other);
        }
    }

    /// Removes a log from the map and closes it. Called with the guard held: a caller that requests the log meanwhile
    /// waits for the guard, and then opens the log again.
    pub(super) fn close_log(&self, open: &Arc<OpenLog>) -> Result<()> {
        {
            let mut logs = self.logs.write();
            if logs.get(&open.partition).is_some_and(|held| Arc::ptr_eq(held, open)) {
                logs.remove(&open.partition);
            }
        }
        open.log.close()
    }

    /// Closes logs whose directory is no longer the topic's.
    fn close_those(&self, which: impl Fn(&OpenLog) -> bool) {
        let closing: Vec<_> = {
            let mut logs = self.logs.write();
            logs.extract_if(|_, open| which(open)).map(|(_, open)| open).collect()
        };
        let Some(first) = closing.first() else { return };
        side_by_side(first.log.clock(), &closing, 1..=MOST_SYNCING, |open| {
            if let Err(error) = open.log.close() {
                // Its content is deleted with the topic.
                tracing::debug!(topic = %self.name(), partition = %open.partition, %error, "closed a retired log");
            }
        });
    }

    pub(super) fn prefer(&self, spec: &Arc<TopicSpec>) {
        let mut settings = self.settings.lock();
        let before = settings.preferred.replace((spec.incarnation, Arc::downgrade(spec)));
        if let Some(known) = settings.spec.as_mut().filter(|known| known.incarnation == spec.incarnation) {
            // `install` compares the number of partitions, to tell the open logs when it has grown.
            *known = TopicSpec { partitions: known.partitions, ..TopicSpec::clone(spec) };
        }
        drop(settings);
        for open in self.open_logs().iter().filter(|open| open.incarnation == spec.incarnation) {
            open.apply(spec);
        }
        // Its delete may not have reached this store. A late open would then set the new directory aside.
        if let Some((deleted, _)) = before.filter(|(id, _)| *id != spec.incarnation) {
            self.consumers.retire(deleted);
            self.directory.retire(deleted);
        }
    }

    /// Returns the spec to open a log with: the preferred one, or else `given`.
    pub(super) fn newest(&self, given: &TopicSpec) -> TopicSpec {
        self.settings.lock().newest(given)
    }

    /// Returns the settings for opening a log of this topic, if they are known.
    pub(super) fn spec(&self) -> Option<TopicSpec> {
        let settings = self.settings.lock();
        settings.spec.as_ref().map(|spec| settings.newest(spec))
    }

    /// Returns the compaction policy of [`spec`](Self::spec), and is cheaper than that.
    pub(super) fn compaction(&self) -> Option<Arc<dyn CompactionPolicy>> {
        let settings = self.settings.lock();
        let spec = settings.spec.as_ref()?;
        settings.preferred(spec.incarnation).as_deref().unwrap_or(spec).compaction.clone()
    }

    /// Stores the settings of a topic whose logs are not open yet.
    pub(super) fn learn(&self, spec: &TopicSpec) {
        if !self.directory.is_retired(spec.incarnation) {
            self.settings.lock().spec = Some(spec.clone());
        }
    }

    /// Adds a log that was opened with `spec` to the map. A spec that was preferred meanwhile is applied to it. So if a
    /// change and an open overlap, the log gets the new settings, and neither waits for the other.
    pub(super) fn install(&self, mut open: OpenLog, spec: &TopicSpec) {
        let partition = open.partition;
        if let Some(cold) = self.cold.lock().get(&partition) {
            open.inherit_frontier(cold.frontier);
        }
        // Held until the log is in the map. So no caller finds it with old settings, and a later change finds it.
        let mut settings = self.settings.lock();
        let mut spec = settings.newest(spec);
        open.apply(&spec);
        // Partitions are only ever added, so a spec with fewer partitions is out of date.
        let before = settings.spec.as_ref().filter(|before| before.incarnation == spec.incarnation);
        let before = before.map(|before| before.partitions);
        spec.partitions = before.unwrap_or(0).max(spec.partitions);
        open.log.set_partitions(spec.partitions);
        if before.is_some_and(|before| before < spec.partitions) {
            self.open_logs().iter().for_each(|open| open.log.set_partitions(spec.partitions));
        }
        settings.spec = Some(spec);
        self.logs.write().insert(partition, Arc::new(open));
        drop(settings);
        self.cold.lock().remove(&partition);
        // Its directory may have been away.
        self.consumed.lock().take_if(|consumed| !*consumed);
    }
}

impl Tenant for Topic {
    /// Retires the incarnation, which also prevents its logs from being opened again.
    fn retire(&self, id: Incarnation) {
        self.directory.retire(id);
        self.consumers.retire(id);
        {
            let mut settings = self.settings.lock();
            if settings.spec.as_ref().is_some_and(|spec| spec.incarnation == id) {
                settings.spec = None;
                self.cold.lock().clear();
                self.codecs.lock().clear();
                self.missing.lock().clear();
                self.unopened.lock().clear();
                *self.consumed.lock() = None;
            }
        }
        self.close_those(|open| open.incarnation == id);
    }

    fn vacate(&self) {
        self.close_those(|_| true);
    }
}
