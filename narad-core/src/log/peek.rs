//! Statistics of a partition, read without opening it.

use std::path::{Path, PathBuf};

use super::{
    listing::{Listed, SegmentFile, list, list_segments},
    trim::read_start,
    watermark::{self, Stated},
};
use crate::{
    error::Result,
    format::{HEADER_LEN, Offset},
    plugin::SegmentInfo,
    runtime::Runtime,
};

/// The state of a partition according to its files. Nothing is opened or scanned for it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClosedStats {
    /// Segment files.
    pub segments: usize,
    /// The oldest offset kept.
    pub oldest: Offset,
    /// The high watermark if the files record it. `None` for a log that is open or was not closed.
    pub high_watermark: Option<Offset>,
    /// Bytes of all segment files.
    pub bytes: u64,
    /// Last write of the oldest segment, Unix milliseconds.
    pub oldest_segment_ms: Option<i64>,
    /// The directory.
    pub dir: PathBuf,
}

/// Returns the segments of a closed partition as a retention policy would see them, with the files' own times. Only
/// lists the directory and reads file metadata.
///
/// # Errors
/// `Io` when the directory cannot be listed (`NotFound` when there is none).
pub fn peek_segments(runtime: &Runtime, dir: &Path) -> Result<Vec<SegmentInfo>> {
    let files = list_segments(&**runtime.disk(), dir)?;
    let now = runtime.clock().unix_ms();
    let ends = files.iter().skip(1).map(|next| next.base);
    // The end of the last segment is unknown without reading it: assume one record if the file has room for one.
    let ends = ends.chain(files.last().map(|last| last.base.saturating_add(u64::from(holds_records(last)))));
    let infos = files.iter().zip(ends).filter(|(file, end)| *end > file.base).map(|(file, end)| {
        let modified = file.modified_ms.min(now);
        SegmentInfo::sealed(file.base, end, file.len, modified, modified)
    });
    Ok(infos.collect())
}

fn holds_records(segment: &SegmentFile) -> bool {
    segment.len >= HEADER_LEN as u64
}

/// Returns the state of a closed partition. Lists the directory, reads file metadata, and reads a few bytes.
///
/// # Errors
/// `Io` when the directory cannot be listed (`NotFound` when there is none).
pub fn peek(runtime: &Runtime, dir: &Path) -> Result<ClosedStats> {
    let disk = &**runtime.disk();
    let Listed { segments, has_start, .. } = list(disk, dir)?;
    let start = if has_start { read_start(disk, dir)?.unwrap_or_default() } else { Offset::ZERO };
    let oldest = segments.first().map_or(start, |segment| segment.base.max(start));
    let newest = segments.last().map_or(Offset::ZERO, |segment| segment.base);
    let holds_records = segments.iter().any(holds_records);
    let found = watermark::read(disk, dir);
    let is_empty = !holds_records && found != Stated::Journaled;
    let stated = match found {
        Stated::Boundary(Offset::ZERO) if holds_records => None,
        Stated::Boundary(boundary) => Some(boundary).filter(|boundary| *boundary >= oldest),
        Stated::Missing | Stated::Empty | Stated::Journaled | Stated::Nonsense => None,
    };
    Ok(ClosedStats {
        segments: segments.len(),
        oldest,
        // If there is no record, the boundary is the first offset of the newest segment.
        high_watermark: stated.or(is_empty.then_some(newest.max(start))),
        bytes: segments.iter().map(|segment| segment.len).sum(),
        oldest_segment_ms: segments.first().map(|segment| segment.modified_ms),
        dir: dir.to_owned(),
    })
}
