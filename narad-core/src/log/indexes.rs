//! Writes and removes the stored indexes of sealed segments.
//!
//! An index is never synced, and a failure to write it fails nothing else: without it, a read scans the segment.

use std::{io, path::Path};

use super::{Inner, replace::NewFile};
use crate::{
    disk::{Disk, FileKind, if_there},
    error::{Error, Result},
    format::{IndexEntry, Offset},
    segment::{Segment, index_path},
};

/// An open decodes no frames, so their times are not known. A roll reads the time of one in this many indexed frames.
const SAMPLED: usize = 16;

impl Inner {
    /// Stores the index of the active segment, which is about to be sealed at `end`. The caller holds the writer's lock,
    /// so retention cannot delete the segment meanwhile.
    pub(super) fn index_active(&self, end: Offset) {
        let active = self.view.read().active().cloned();
        let Some(active) = active.filter(|active| active.needs_index()) else { return };
        let Some(mut entries) = active.whole_index() else { return };
        active.fill_times(entries.iter_mut().step_by(SAMPLED), self.read_context(&self.codecs()));
        self.store_index(&active, end, &entries);
    }

    /// Stores the indexes that reads have built because they found none, as in the segments of an older release.
    pub(super) fn store_rebuilt_indexes(&self) {
        for segment in self.hot.segments() {
            let Some(mut entries) = segment.take_rebuilt_index() else { continue };
            // With a bucket, more times would fetch the segment again.
            segment.fill_times(entries.iter_mut().take(1), self.read_context(&self.codecs()));
            _ = self.with_paths(|| {
                if self.view.read().position(&segment).is_some() {
                    self.store_index(&segment, segment.end(), &entries);
                }
                Ok::<_, Error>(())
            });
        }
    }

    /// Replaces the index of a segment that ends at `end`, unless the segment is small.
    pub(super) fn store_index(&self, segment: &Segment, end: Offset, entries: &[IndexEntry]) {
        if !segment.needs_index() {
            return;
        }
        let disk = &**self.runtime.disk();
        let written = NewFile::create(disk, index_path(segment.path()))
            .and_then(|mut file| file.append(&segment.ending_at(end).encode(entries)));
        if let Err(error) = written {
            tracing::warn!(%error, "the index of a segment was not stored; the first read will scan the segment");
            _ = remove_index(disk, segment.path());
        }
    }
}

/// Removes the index of the segment at `segment`, if it has one. The next sync of the directory makes that durable.
pub(super) fn remove_index(disk: &dyn Disk, segment: &Path) -> Result<()> {
    let path = index_path(segment);
    let remove = || -> io::Result<()> {
        if disk.metadata(&path)?.kind == FileKind::File { disk.remove_file(&path) } else { Ok(()) }
    };
    if_there(remove()).map(drop).map_err(|error| Error::io("unlink", &path, error))
}
