//! Lists the files of a partition's directory. Changes nothing.

use std::path::{Path, PathBuf};

use super::{
    files::{passed_over_base, segment_base},
    tail,
};
use crate::{
    disk::{Disk, FileKind},
    error::{Error, Result},
    format::Offset,
};

/// A segment file, as its name and its directory entry describe it.
#[derive(Debug, Clone)]
pub(super) struct SegmentFile {
    pub(super) base: Offset,
    pub(super) path: PathBuf,
    pub(super) len: u64,
    pub(super) modified_ms: i64,
}

/// The segments of a directory, oldest first.
pub(super) fn list_segments(disk: &dyn Disk, dir: &Path) -> Result<Vec<SegmentFile>> {
    list(disk, dir).map(|listed| listed.segments)
}

/// What a directory contains.
#[derive(Debug, Default)]
pub(super) struct Listed {
    /// Oldest first.
    pub(super) segments: Vec<SegmentFile>,
    /// True if there are copies of tails that earlier opens cut off.
    pub(super) has_copies: bool,
    /// The highest first offset of the segments that were set aside. All offsets before it were in use once.
    pub(super) set_aside_base: Offset,
}

/// Lists a directory. Ignores everything that is not the log's own.
pub(super) fn list(disk: &dyn Disk, dir: &Path) -> Result<Listed> {
    let entries = disk.list(dir).map_err(|error| Error::io("list", dir, error))?;
    let mut listed = Listed::default();
    for entry in entries {
        listed.has_copies |= tail::is_copy(&entry.name);
        let base = passed_over_base(&entry.name).unwrap_or_default();
        listed.set_aside_base = listed.set_aside_base.max(base);
        let base = segment_base(&entry.name).filter(|_| entry.kind == FileKind::File);
        let Some(base) = base else {
            tracing::debug!(dir = %dir.display(), name = ?entry.name, "not a segment");
            continue;
        };
        let path = dir.join(&entry.name);
        if base == Offset::MAX {
            let reason = "a segment cannot begin at the largest offset".to_owned();
            return Err(Error::Unusable { path, reason });
        }
        let metadata = disk.metadata(&path).map_err(|error| Error::io("stat", &path, error))?;
        let (len, modified_ms) = (metadata.len, metadata.modified_ms);
        listed.segments.push(SegmentFile { base, path, len, modified_ms });
    }
    listed.segments.sort_by_key(|segment| segment.base);
    Ok(listed)
}
