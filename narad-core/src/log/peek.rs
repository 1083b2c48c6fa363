//! Statistics of a partition, read without opening it.

use std::path::Path;

use super::{
    Log, LogStats,
    listing::{Listed, SegmentFile, list, list_segments},
    start::read_start,
    watermark::{self, Stated},
};
use crate::{
    error::{Error, Result},
    format::{HEADER_LEN, Offset},
    internal::SegmentName,
    plugin::SegmentInfo,
    runtime::Runtime,
};

/// Statistics of a partition, with its log open or closed.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct PartitionStats {
    /// True if its log is open.
    pub open: bool,
    /// Segment files.
    pub segments: usize,
    /// The oldest offset kept.
    pub oldest: Offset,
    /// The offset of the next record; `None` if the log would have to be opened to find it.
    pub next: Option<Offset>,
    /// The exclusive upper bound of what can be read; `None` when the files of a closed partition do not record it.
    pub high_watermark: Option<Offset>,
    /// Bytes of all segment files.
    pub bytes: u64,
    /// When the oldest segment was written, Unix milliseconds. For an open log, its first write; for a closed one, its
    /// last write according to the file system.
    pub oldest_segment_ms: Option<i64>,
    /// The failure that poisoned the log, if it is poisoned.
    #[serde(skip)]
    pub poisoned: Option<Error>,
    /// See [`LogStats::lost_at_open`]; 0 for a closed log.
    #[serde(skip)]
    pub lost_at_open: u64,
    /// The [`rewritten_segments`] of a closed log. Empty for an open one.
    #[serde(skip)]
    pub rewritten: Vec<SegmentName>,
}

impl PartitionStats {
    /// The statistics of a partition without records, whose log begins at `start`.
    pub(crate) fn untouched(start: Offset) -> Self {
        Self { oldest: start, next: Some(start), high_watermark: Some(start), ..Self::default() }
    }
}

impl From<LogStats> for PartitionStats {
    fn from(log: LogStats) -> Self {
        Self {
            open: true,
            segments: log.segments,
            oldest: log.oldest,
            next: Some(log.next),
            high_watermark: Some(log.high_watermark),
            bytes: log.bytes,
            oldest_segment_ms: log.oldest_segment_ms,
            poisoned: log.poisoned,
            lost_at_open: log.lost_at_open,
            rewritten: Vec::new(),
        }
    }
}

/// Returns the segments that compaction or an accepted loss has written, oldest first. Only these can have offsets
/// without a record. Touches no file.
pub fn rewritten_segments(log: &Log) -> Vec<SegmentName> {
    let view = log.0.view.read();
    let names = view.sealed().filter_map(|entry| SegmentName::of(entry.segment.path()));
    names.filter(|name| name.rewritten.is_some()).collect()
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
pub fn peek(runtime: &Runtime, dir: &Path) -> Result<PartitionStats> {
    let disk = &**runtime.disk();
    let Listed { segments, has_start, .. } = list(disk, dir)?;
    let start = if has_start { read_start(disk, dir)?.unwrap_or_default() } else { Offset::ZERO };
    let oldest = segments.first().map_or(start, |segment| segment.base.max(start));
    let newest = segments.last().map_or(Offset::ZERO, |segment| segment.base);
    let holds_records = segments.iter().any(holds_records);
    let found = watermark::read(disk, dir);
    let is_empty = !holds_records && !found.is_journaled();
    let stated = match found {
        Stated::Boundary(Offset::ZERO) if holds_records => None,
        Stated::Boundary(boundary) => Some(boundary).filter(|boundary| *boundary >= oldest),
        Stated::Missing | Stated::Empty | Stated::Journaled(_) | Stated::Nonsense => None,
    };
    let names = segments.iter().map(|file| SegmentName { base: file.base, rewritten: file.rewritten });
    Ok(PartitionStats {
        rewritten: names.filter(|name| name.rewritten.is_some()).collect(),
        segments: segments.len(),
        oldest,
        // If there is no record, the boundary is the first offset of the newest segment.
        high_watermark: stated.or(is_empty.then_some(newest.max(start))),
        bytes: segments.iter().map(|segment| segment.len).sum(),
        oldest_segment_ms: segments.first().map(|segment| segment.modified_ms),
        ..PartitionStats::default()
    })
}
