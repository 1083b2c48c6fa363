//! Stores the histories of partitions for a caller that keeps no metadata, so that a missing directory is noticed.
//!
//! Each is an empty file, `history/<topic>/<incarnation>-<partition>-<start>[-<limit>]`. A history only grows, so the
//! latest one counts, and no file is ever changed.

use super::{
    Inner, TopicSpec, files, history::PartitionHistory, layout::PartitionPaths, presence, topic::Topic,
};
use crate::{
    Error, Result,
    disk::{DiskExt, FileKind},
    format::Offset,
    identity::{Incarnation, PartitionId},
};

fn name_of(id: Incarnation, PartitionId(partition): PartitionId, history: PartitionHistory) -> String {
    let limit = history.limit.map(|limit| format!("-{limit}")).unwrap_or_default();
    format!("{id}-{partition}-{}{limit}", history.start)
}

fn parse(name: &str) -> Option<(Incarnation, PartitionId, PartitionHistory)> {
    let offset = |text: &str| Offset::new(text.parse().ok()?);
    let mut parts = name.split('-');
    let id = parts.next()?.parse().ok()?;
    let partition = PartitionId(parts.next()?.parse().ok()?);
    let history = PartitionHistory { start: offset(parts.next()?)?, limit: parts.next().and_then(offset) };
    (name_of(id, partition, history) == name).then_some((id, partition, history))
}

impl Inner {
    /// Learns the stored histories of all topics.
    pub(super) fn load_histories(&self) -> Result<()> {
        if self.options.has_metadata {
            return Ok(());
        }
        let entries = files::list_if_there(&**self.runtime.disk(), &self.layout.history())?;
        for entry in entries.into_iter().filter(|entry| entry.kind == FileKind::Directory) {
            let Some(name) = entry.name.to_str().filter(|name| self.layout.topic(name).is_ok()) else {
                continue;
            };
            for (id, partition, history) in self.stored_histories(name)? {
                self.topics.get_or_create(name)?.directory.history(id).learn([(partition, history)]);
            }
        }
        Ok(())
    }

    fn stored_histories(&self, topic: &str) -> Result<Vec<(Incarnation, PartitionId, PartitionHistory)>> {
        let entries = files::list_if_there(&**self.runtime.disk(), &self.layout.history().join(topic))?;
        Ok(entries.into_iter().filter_map(|entry| parse(entry.name.to_str()?)).collect())
    }

    /// Durably notes that a partition is in use, and has got to `next`. Called with its guard held.
    pub(super) fn note_use(
        &self,
        topic: &Topic,
        (spec, partition): (&TopicSpec, PartitionId),
        paths: &PartitionPaths,
        next: Offset,
    ) -> Result<()> {
        let known = topic.directory.remembered(spec.incarnation, partition);
        if self.options.has_metadata || known.covers(next) {
            return Ok(());
        }
        let history = known.reaching(next);
        let stored = presence::leave_trace(&**self.runtime.disk(), paths)
            .and_then(|()| self.store_history(spec, partition, history));
        match stored {
            Ok(()) => topic.directory.history(spec.incarnation).learn([(partition, history)]),
            // Only an open log can free space. The next open tries again.
            Err(error) if error.is_disk_full() && next > history.start => {
                tracing::warn!(topic = %spec.name, %partition, %error, "could not note that a partition is in use");
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Durably stores a partition's history, unless the caller does that.
    pub(super) fn store_history(
        &self,
        spec: &TopicSpec,
        partition: PartitionId,
        history: PartitionHistory,
    ) -> Result<()> {
        if self.options.has_metadata {
            return Ok(());
        }
        let disk = &**self.runtime.disk();
        let root = self.layout.history();
        let dir = root.join(&*spec.name);
        disk.create_dir_all_durable(&dir).map_err(|error| Error::io("mkdir", &dir, error))?;
        files::open_or_create(disk, &dir.join(name_of(spec.incarnation, partition, history)))?;
        // Another call may have created the directories, and has not synced them.
        [&*dir, &*root, self.layout.root()].into_iter().try_for_each(|dir| files::sync_dir(disk, dir))
    }

    /// Durably removes the histories of an incarnation. Called with the topic's guard held, before its directory goes.
    pub(super) fn forget_histories(&self, topic: &str, id: Incarnation) -> Result<()> {
        if self.options.has_metadata {
            return Ok(());
        }
        let disk = &**self.runtime.disk();
        let dir = self.layout.history().join(topic);
        let stored = self.stored_histories(topic)?;
        for &(_, partition, history) in stored.iter().filter(|(of, ..)| *of == id) {
            let path = dir.join(name_of(id, partition, history));
            disk.remove_file(&path).map_err(|error| Error::io("unlink", &path, error))?;
        }
        if !stored.is_empty() {
            files::sync_dir(disk, &dir)?;
            // This fails if another incarnation has files there.
            _ = disk.remove_dir(&dir);
        }
        Ok(())
    }
}
