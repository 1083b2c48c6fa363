//! Reads a sample of a partition's frames without decoding them. The log can be open or closed.

use std::{path::Path, sync::Arc};

use super::listing::list_segments;
use crate::{
    disk::FileExt,
    error::{Error, Result},
    format::{FrameHeader, HEADER_LEN},
    runtime::Runtime,
    segment::{Place, Walk},
};

/// How many of the newest segments are read to their end. The newest one may have no frame yet.
const WHOLE_SEGMENTS: usize = 2;

/// Calls `each` with the header and the stored bytes of the sound frames in the newest segments of `dir`, and of the
/// first sound frame in each older segment.
pub(crate) fn visit_frames(
    runtime: &Runtime,
    dir: &Path,
    each: &mut dyn FnMut(&FrameHeader, &[u8]),
) -> Result<()> {
    let disk = &**runtime.disk();
    let segments = list_segments(disk, dir)?;
    let mut stored = Vec::new();
    for (index, segment) in segments.iter().enumerate() {
        let Some((file, len)) = segment.open_throttled(runtime)? else { continue };
        let read = |error| Error::io("read", &segment.path, error);
        let next = segments.get(index + 1);
        let bounds = segment.bounds(next.map(|next| next.base));

        let mut walk = Walk::new(Arc::clone(&file), len, Place { pos: 0, expected: segment.base }, bounds);
        while let Some((pos, header)) = walk.next_frame().map_err(read)? {
            stored.resize(header.stored_len as usize, 0);
            file.read_exact_at(&mut stored, pos + HEADER_LEN as u64).map_err(read)?;
            each(&header, &stored);
            if index + WHOLE_SEGMENTS < segments.len() {
                break;
            }
        }
    }
    Ok(())
}
