//! Checks restored segments that have no checksum in the manifest, by the checksums of their frames.

use std::{io, path::Path};

use narad_core::{
    disk::{Disk, File, OpenMode},
    internal::{FileExt, FrameHeader, HEADER_LEN, SegmentName, named},
};

use crate::{BackupDir, Manifest};

/// Returns the paths of the linked segments with damaged frames, among those that [`restore`](crate::restore) has
/// copied to `to` with the same `wants`. The damage may be older than the backup. A broker serves the other frames.
///
/// # Errors
/// A file cannot be read. The error names it.
pub fn damaged_segments(
    manifest: &Manifest,
    wants: impl Fn(&Path) -> bool,
    disk: &dyn Disk,
    to: &Path,
) -> io::Result<Vec<String>> {
    let mut damaged = Vec::new();
    for record in manifest.files.iter().filter(|file| file.sha256.is_none() && wants(file.path.as_ref())) {
        let path = Path::new(&record.path);
        let check = || {
            let (len, next) = sound_frames(&*disk.open(&to.join(path), OpenMode::Read)?, record.len)?;
            // Preallocated space may follow the frames. No message is missing if the next segment continues them.
            let is_continued = |next: u64| {
                manifest.files.iter().map(|file| Path::new(&file.path)).any(|other| {
                    SegmentName::of(other).is_some_and(|name| name.base.get() == next)
                        && other.parent() == path.parent()
                })
            };
            Ok(len == record.len || next.is_some_and(is_continued))
        };
        if !check().map_err(named(path))? {
            damaged.push(record.path.clone());
        }
    }
    Ok(damaged)
}

/// Like [`damaged_segments`], but reads the backup itself.
///
/// # Errors
/// As [`damaged_segments`].
pub fn damaged_in_backup(
    backup: &BackupDir,
    manifest: &Manifest,
    wants: impl Fn(&Path) -> bool,
) -> io::Result<Vec<String>> {
    damaged_segments(manifest, wants, &*backup.disk, &backup.data())
}

/// Returns the length of the sound, consecutive frames at the start of `file`, and the offset after them.
fn sound_frames(file: &dyn File, len: u64) -> io::Result<(u64, Option<u64>)> {
    let (mut at, mut next, mut stored) = (0, None, Vec::new());
    while at < len {
        let mut head = [0; HEADER_LEN];
        file.read_full_at(&mut head, at)?;
        let fits = |header: &FrameHeader| {
            header.frame_len() <= len - at && next.is_none_or(|next| header.base.get() == next)
        };
        let Some(header) = FrameHeader::decode(&head).ok().filter(fits) else { break };
        stored.resize(header.stored_len as usize, 0);
        file.read_exact_at(&mut stored, at + HEADER_LEN as u64)?;
        if header.crc_with(&stored) != header.crc {
            break;
        }
        (at, next) = (at + header.frame_len(), Some(header.end().get()));
    }
    Ok((at, next))
}
