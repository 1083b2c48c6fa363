//! Handles partitions whose files are missing. They are never served as empty. They are served again when the files are
//! back or the loss is accepted.

use std::sync::{Arc, atomic::Ordering};

use super::{
    Inner, Store, TopicSpec, files,
    history::TopicHistory,
    journal_loss::lacking_journal,
    layout::{self, TopicPaths},
    presence,
    topic::Topic,
};
use crate::{
    Error, Result,
    disk::FileKind,
    format::Offset,
    identity::{Incarnation, PartitionId},
};

impl Store {
    /// Returns the history of a topic's partitions. If a directory is missing and has no history, the partition counts
    /// as new. A caller that [`has_metadata`](super::StoreOptions::has_metadata) fills it before the first use of the topic,
    /// and updates it before records are written beyond its limits. Otherwise the store does that when it opens a log.
    ///
    /// # Errors
    /// `InvalidArgument` for an invalid topic name.
    pub fn history(&self, topic: &str, incarnation: Incarnation) -> Result<Arc<TopicHistory>> {
        Ok(self.inner.topics.get_or_create(topic)?.directory.history(incarnation))
    }

    /// Durably marks the directory of an open log as one that holds messages. Call it before the partition's history
    /// says that it had any. Otherwise a crash in between would make an empty log look like a missing one.
    ///
    /// # Errors
    /// As [`log`](Self::log).
    pub fn leave_trace(&self, spec: &TopicSpec, partition: PartitionId) -> Result<()> {
        let store = &*self.inner;
        let topic = store.topic_of(spec, partition)?;
        let mut guarded = topic.directory.lock_partition(partition);
        let paths = guarded.prepare(store, spec.incarnation)?;
        presence::leave_trace(&**store.runtime.disk(), &paths)
    }

    /// Returns true if the topic has a directory with something in it.
    ///
    /// # Errors
    /// `Io` when the directory cannot be read.
    pub fn has_files(&self, topic: &str) -> Result<bool> {
        let (disk, paths) = (&**self.inner.runtime.disk(), self.inner.layout.topic(topic)?);
        match files::kind(disk, paths.dir())? {
            None => Ok(false),
            Some(FileKind::Directory) => {
                let entries = disk.list(paths.dir());
                let entries = entries.map_err(|error| Error::io("list", paths.dir(), error))?;
                Ok(entries
                    .iter()
                    .any(|entry| !entry.name.to_str().is_some_and(layout::is_of_the_file_system)))
            }
            Some(_) => Ok(true),
        }
    }

    /// Returns where the partition's log begins: above 0 if missing messages were given up. Touches no file.
    pub fn log_start(&self, spec: &TopicSpec, partition: PartitionId) -> Offset {
        let topic = self.inner.topics.get(&spec.name);
        topic.map_or(Offset::ZERO, |topic| topic.directory.remembered(spec.incarnation, partition).start)
    }

    /// Returns the partitions whose files were missing when they were last used, by topic. Touches no file.
    pub fn missing(&self) -> Vec<(Arc<str>, PartitionId)> {
        if !self.inner.has_missing.load(Ordering::Acquire) {
            return Vec::new();
        }
        let topics = self.inner.topics.all();
        let missing = |topic: &Arc<Topic>| {
            let partitions: Vec<_> = topic.missing.lock().iter().copied().collect();
            let name = Arc::clone(topic.name());
            partitions.into_iter().map(move |partition| (Arc::clone(&name), partition))
        };
        let mut found: Vec<_> = topics.iter().flat_map(missing).collect();
        found.sort();
        found
    }

    /// Returns true if the partition's files were missing when it was last used. Cheap, and touches no file.
    pub fn is_missing(&self, spec: &TopicSpec, partition: PartitionId) -> bool {
        self.inner.has_missing.load(Ordering::Acquire)
            && self
                .inner
                .topics
                .get(&spec.name)
                .is_some_and(|topic| topic.missing.lock().contains(&partition))
    }

    /// Accepts the loss of all partitions whose files are missing now, and returns these partitions. Their logs start
    /// again at the next multiple of 2^32. The [`history`](Self::history) changes accordingly: a caller with
    /// metadata stores it before it acknowledges the acceptance. Idempotent.
    ///
    /// A partition whose [journal](crate::log::Journal::loss) is not whole keeps all that is left of it, as in
    /// [`Log::accept_loss`](crate::log::Log::accept_loss). Call [`clear_loss`](Self::clear_loss) after the last topic.
    ///
    /// # Errors
    /// `Io` when a partition cannot be examined. Any error of [`log`](Self::log). Call it again then.
    pub fn accept_loss(&self, spec: &TopicSpec) -> Result<Vec<PartitionId>> {
        let mut given_up = self.give_up_missing(spec)?;
        given_up.extend(self.give_up_journal(spec)?);
        given_up.sort();
        Ok(given_up)
    }

    /// Returns true if [`accept_loss`](Self::accept_loss) would give up a partition now. Gives up nothing.
    ///
    /// # Errors
    /// `Io` when a partition cannot be examined.
    pub fn has_loss(&self, spec: &TopicSpec) -> Result<bool> {
        let is_missing = self.with_missing(spec, |missing| Ok(!missing.is_empty()))?;
        Ok(is_missing || !lacking_journal(self, spec)?.is_empty())
    }

    fn give_up_missing(&self, spec: &TopicSpec) -> Result<Vec<PartitionId>> {
        let history = self.history(&spec.name, spec.incarnation)?;
        self.with_missing(spec, |missing| {
            for &partition in &missing {
                let given_up = history.of(partition).given_up();
                self.inner.store_history(spec, partition, given_up)?;
                history.learn([(partition, given_up)]);
                tracing::warn!(topic = %spec.name, %partition, start = %history.of(partition).start,
                    "the messages of a missing partition were given up");
            }
            Ok(missing)
        })
    }

    /// Calls `work` with the partitions whose files are missing now, while the topic's directory is locked.
    fn with_missing<T>(
        &self,
        spec: &TopicSpec,
        work: impl FnOnce(Vec<PartitionId>) -> Result<T>,
    ) -> Result<T> {
        let store = &*self.inner;
        let topic = store.topic(&spec.name)?;
        let mut guarded = topic.directory.lock();
        guarded.look_again();
        let (mut missing, mut absent) = (Vec::new(), Vec::new());
        for partition in spec.partitions_here() {
            match guarded.existing(store, spec.incarnation, partition) {
                Ok(Some(_)) => {}
                Ok(None) => absent.push(partition),
                Err(Error::Missing { .. }) => missing.push(partition),
                Err(error) => return Err(error),
            }
        }
        for &partition in missing.iter().chain(&absent) {
            if let Some(open) = topic.find(spec.incarnation, partition) {
                // Its directory was removed while the log was open.
                _ = topic.close_log(&open);
            }
        }
        work(missing)
    }
}

impl Inner {
    /// Returns true if the topic's directory contains a directory of a partition.
    pub(super) fn holds_partitions(&self, paths: &TopicPaths) -> Result<bool> {
        let entries = self.runtime.disk().list(paths.dir());
        let entries = entries.map_err(|error| Error::io("list", paths.dir(), error))?;
        Ok(entries.iter().any(|entry| entry.name.to_str().and_then(layout::partition_number).is_some()))
    }
}
