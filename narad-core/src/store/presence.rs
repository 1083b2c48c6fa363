//! Detects missing partition files, and starts a new log once their loss is accepted.
//!
//! Called with the partition's guard held. Removes nothing: segments from before the start are moved aside.

use std::{ffi::OsString, io};

use super::{files, history::PartitionHistory, layout::PartitionPaths};
use crate::{
    Error, Result,
    disk::{Disk, DiskExt, FileKind, OpenMode},
    format::{Offset, POSITION_LEN, decode_watermark},
    log::{CONSUMER_AHEAD, CONSUMER_OFFSET, HWM, segment_base, segment_path},
};

/// The content of a partition's directory.
#[derive(Debug, Default)]
struct Found {
    segments: Vec<(Offset, OsString)>,
    has_state: bool,
}

fn look(disk: &dyn Disk, paths: &PartitionPaths) -> Result<Found> {
    let mut found = Found::default();
    for entry in files::list_if_there(disk, paths.dir())? {
        found.has_state |= [HWM, CONSUMER_OFFSET, CONSUMER_AHEAD].iter().any(|name| entry.name == *name);
        if let Some(base) = segment_base(&entry.name).filter(|_| entry.kind == FileKind::File) {
            found.segments.push((base, entry.name));
        }
    }
    Ok(found)
}

/// Returns false if the partition had messages that are not in its directory. An empty directory counts as missing
/// messages: it may be the mount point of a disk that is not mounted.
pub(super) fn is_here(disk: &dyn Disk, paths: &PartitionPaths, history: PartitionHistory) -> Result<bool> {
    if history.limit.is_none() {
        return Ok(true);
    }
    match files::kind(disk, paths.dir())? {
        None => return Ok(false),
        Some(FileKind::Directory) => {}
        // It is not a directory; opening it will report that.
        Some(_) => return Ok(true),
    }
    // Cheaper than listing the directory. This file has existed since the first message.
    if history.start == Offset::ZERO && files::kind(disk, &paths.dir().join(HWM))?.is_some() {
        return Ok(true);
    }
    let found = look(disk, paths)?;
    Ok(match found.segments.iter().map(|(base, _)| *base).max() {
        Some(newest) => newest >= history.start,
        None => found.has_state && history.start == Offset::ZERO,
    })
}

/// Like [`is_here`], but also notices a log that has lost all its segments and kept its other files, if it was closed
/// or has `reached` beyond its start. That takes a listing of the directory.
pub(super) fn is_whole(
    disk: &dyn Disk,
    paths: &PartitionPaths,
    history: PartitionHistory,
    reached: Offset,
) -> Result<bool> {
    if !is_here(disk, paths, history)? {
        return Ok(false);
    }
    if history.limit.is_none() || look(disk, paths).map_or(true, |found| !found.segments.is_empty()) {
        return Ok(true);
    }
    // Without a watermark, the process may have died before the first commit.
    let stated = disk
        .read_small(&paths.dir().join(HWM), POSITION_LEN + 1)
        .ok()
        .and_then(|bytes| decode_watermark(&bytes));
    Ok(stated.unwrap_or_default().max(reached) <= history.start)
}

/// Durably prepares the directory for a log that begins at `start`. Segments from before `start` have reappeared after
/// their messages were given up. They are moved to a directory below this one.
pub(super) fn begin(disk: &dyn Disk, paths: &PartitionPaths, start: Offset) -> Result<()> {
    if start == Offset::ZERO {
        return Ok(());
    }
    let (before, after): (Vec<_>, Vec<_>) =
        look(disk, paths)?.segments.into_iter().partition(|(base, _)| *base < start);
    if after.is_empty() {
        // The log continues at the offset in the name of its newest segment.
        let first = segment_path(paths.dir(), start);
        files::open_file(disk, &first, OpenMode::CreateNew)?;
    }
    // Sync even if it existed: the process that created it may have died before its own sync.
    files::sync_dir(disk, paths.dir())?;
    if before.is_empty() {
        return Ok(());
    }
    for place in paths.set_aside(start) {
        if !files::create_dir(disk, &place)? {
            continue;
        }
        for (_, name) in &before {
            let from = paths.dir().join(name);
            disk.rename(&from, &place.join(name)).map_err(|error| Error::io("rename", &from, error))?;
        }
        files::sync_dir(disk, &place)?;
        files::sync_dir(disk, paths.dir())?;
        tracing::error!(to = %place.display(), segments = before.len(), %start,
            "old segments reappeared after their loss was accepted; set aside");
        return Ok(());
    }
    Err(files::unusable(paths.dir(), "no free name to set segments aside under"))
}

/// Durably leaves a file in the partition's directory, so that the directory is not empty.
pub(super) fn leave_trace(disk: &dyn Disk, paths: &PartitionPaths) -> Result<()> {
    // An empty `hwm` file holds no watermark, and the log writes a file of that name anyway when it is closed.
    let path = paths.dir().join(HWM);
    match disk.open(&path, OpenMode::CreateNew) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(Error::io("create", &path, error)),
        _ => files::sync_dir(disk, paths.dir()),
    }
}
