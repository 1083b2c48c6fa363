//! Finds the topics whose messages a closed produce log has already dispatched. Changes no file.

use std::{
    collections::{HashMap, HashSet},
    io,
    ops::ControlFlow,
    path::Path,
    sync::Arc,
};

use narad_core::{
    Error,
    disk::Disk,
    format::Offset,
    identity::{Incarnation, LogIdentity, PartitionId},
    internal::inspect::{Inspected, inspect},
    plugin::CodecSet,
};

use super::{checkpoint, destination};

/// What a produce log still knows of the messages before its checkpoint.
#[derive(Debug)]
pub struct Dispatched {
    topics: HashMap<Incarnation, HashSet<PartitionId>>,
    /// No record that was committed after this time, in Unix milliseconds, is deleted or damaged.
    complete_after_ms: i64,
}

impl Dispatched {
    /// Reads the produce log in `dir`. Returns `None` if there is no checkpoint, which every broker creates. Blocking.
    ///
    /// # Errors
    /// The log or its checkpoint cannot be read.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, Error> {
        let checkpoint = match checkpoint::stated(disk, dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            stated => stated.map_err(|error| Error::io("read the checkpoint in", dir, error))?,
        };
        let mut codecs = CodecSet::new();
        codecs.insert(Arc::new(narad_codecs::None))?;
        let mut found = Self { topics: HashMap::new(), complete_after_ms: i64::MIN };
        let mut next = Offset::ZERO;
        inspect(disk, dir, &LogIdentity::named("ingress"), &codecs, &mut |item| {
            if let Inspected::Record { record, .. } = item
                && let Some(route) = destination::decode(&record.key).map(|address| address.route)
            {
                if record.offset != next {
                    found.complete_after_ms = record.committed_at_ms;
                }
                next = record.offset.saturating_add(1);
                if record.offset < checkpoint {
                    found.topics.entry(route.id).or_default().insert(route.partition);
                }
            }
            ControlFlow::Continue(())
        })?;
        if next < checkpoint {
            found.complete_after_ms = i64::MAX;
        }
        Ok(Some(found))
    }

    /// Returns true if the log reaches back to the topic's creation, and has dispatched no message to it.
    pub fn nothing_to(&self, topic: Incarnation, created_at_ms: i64) -> bool {
        created_at_ms > self.complete_after_ms && !self.reached(topic, None)
    }

    /// Returns true if the log has dispatched a message to this partition of the topic, or with `None` to any.
    pub fn reached(&self, topic: Incarnation, partition: Option<PartitionId>) -> bool {
        self.topics.get(&topic).is_some_and(|known| partition.is_none_or(|one| known.contains(&one)))
    }
}
