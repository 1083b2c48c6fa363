//! The file `start`: a log has deleted its records below that offset.
//!
//! A log with [marks](super::Reached) writes it before each removal. So a segment that is missing above it was removed by
//! something else. Its mark is a second copy, for a file that is damaged, missing or older.

use std::path::Path;

use super::{
    Inner, LogOptions,
    files::{START, segment_path},
    recover::Survey,
    replace::{read_state, write_state},
    roll::create_segment,
};
use crate::{
    disk::{Disk, with_reserve},
    error::Result,
    format::{HEADER_LEN, Offset, decode_watermark},
};

/// Returns the offset in the file, or `None` if that is missing or damaged.
pub(super) fn read_start(disk: &dyn Disk, dir: &Path) -> Result<Option<Offset>> {
    let content = read_state(disk, &dir.join(START), 64)?;
    Ok(content.and_then(|content| decode_watermark(&content)).filter(|start| *start < Offset::MAX))
}

/// Durably replaces the file.
pub(super) fn write_start(disk: &dyn Disk, dir: &Path, start: Offset) -> Result<()> {
    write_state(disk, &dir.join(START), &start.to_i64().to_be_bytes())
}

/// Makes a log begin where its mark and its file say, before it is opened. Returns true if the survey is out of date.
pub(super) fn settle(disk: &dyn Disk, dir: &Path, survey: &Survey, options: &LogOptions) -> Result<bool> {
    let mark = options.marks.as_ref().and_then(|marks| marks.start_of(&options.identity));
    let Some(mark) = mark else { return Ok(false) };
    let start = mark.max(survey.start).max(options.begins_at);
    let is_file_wrong = survey.is_start_damaged || survey.oldest < mark;
    if is_file_wrong {
        tracing::warn!(dir = %dir.display(), %start, "the file `start` is damaged, missing or older; it is written again");
        write_start(disk, dir, start)?;
    }
    let lacks_segments = survey.oldest > start;
    if lacks_segments {
        tracing::error!(dir = %dir.display(), from = %start, next = %survey.oldest, "the oldest segments are missing");
        // Reads report the offsets of an empty oldest segment as lost. The right file replaces it, or overtakes it.
        create_segment(&segment_path(dir, start), disk)?;
    }
    Ok(is_file_wrong || lacks_segments)
}

impl Inner {
    /// Durably notes that the segments which have left the view are deleted. Call it before they are unlinked, with the
    /// lock `unlinking`. A failure must not stop the removal, which may be what frees a full disk.
    pub(super) fn record_start(&self) {
        let oldest = self.oldest_offset();
        if self.options.marks.is_none() || oldest <= self.view.read().start {
            return;
        }
        match with_reserve(|| write_start(&**self.runtime.disk(), &self.dir, oldest)) {
            Ok(()) => self.change_segments(|view| view.start = oldest),
            // The mark follows within a second.
            Err(error) => {
                tracing::debug!(log = %self.options.identity, %error, "the file `start` stays behind")
            }
        }
    }

    /// Notes the offsets of an empty oldest segment as lost, so that they are named before a reader meets them.
    pub(super) fn note_lost_start(&self) {
        let lost = self.view.read().sealed().next().and_then(|entry| {
            (entry.segment.len() < HEADER_LEN as u64).then(|| self.oldest_offset()..entry.segment.end())
        });
        if let Some(lost) = lost.filter(|_| self.options.marks.is_some()) {
            self.note_lost(lost);
        }
    }
}
