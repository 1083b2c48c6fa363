//! Finds the codecs of a segment's frames.
//!
//! Reads only headers, as long as each one leads to the next. Otherwise it computes checksums to find the next frame.

use std::{collections::BTreeSet, io, sync::Arc};

use super::{
    reading::Bounds,
    scan::{Place, Walk},
    window::{READ_CHUNK, ReadWindow},
};
use crate::{
    disk::{File, FileExt},
    format::{CodecNumber, FrameHeader, HEADER_LEN, Offset},
};

/// The size of a header followed by the number of an extended codec.
const HEAD_LEN: usize = HEADER_LEN + 5;

/// Returns the codecs of the frames in the first `len` bytes of a segment that begins at `base`. `None` if one of them
/// is of a newer format.
pub(crate) fn stored_codecs(
    file: &Arc<dyn File>,
    len: u64,
    base: Offset,
    bounds: Bounds,
) -> io::Result<Option<BTreeSet<CodecNumber>>> {
    let mut codecs = BTreeSet::new();
    let place = follow_headers(file, len, base, bounds, &mut codecs)?;
    let mut walk = Walk::new(Arc::clone(file), len, place, bounds);
    while let Some((pos, header)) = walk.next_frame()? {
        let mut head = [0; HEAD_LEN];
        file.read_full_at(&mut head, pos)?;
        let Some(codec) = header.codec_number(head.get(HEADER_LEN..).unwrap_or_default()) else {
            return Ok(None);
        };
        codecs.insert(codec);
    }
    Ok(Some(codecs))
}

/// Adds the codecs of consecutive frames from the start of the file. Returns where a walk must continue: at the end of
/// the file, or at the last frame whose header could be wrong about where it ends.
fn follow_headers(
    file: &Arc<dyn File>,
    len: u64,
    base: Offset,
    bounds: Bounds,
    codecs: &mut BTreeSet<CodecNumber>,
) -> io::Result<Place> {
    let mut window = ReadWindow::over(file, READ_CHUNK);
    let mut place = Place { pos: 0, expected: base };
    let mut last: Option<(Place, CodecNumber)> = None;
    while place.pos < len {
        let head = window.look(len, place.pos, HEAD_LEN)?;
        let header = head.first_chunk().and_then(|bytes| FrameHeader::decode(bytes).ok());
        let header = header.filter(|header| {
            header.base == place.expected
                && header.end() <= bounds.limit
                && place.pos + header.frame_len() <= len
        });
        let codec = header.and_then(|header| header.codec_number(head.get(HEADER_LEN..)?));
        let (Some(header), Some(codec)) = (header, codec) else {
            return Ok(last.map_or(place, |(start, _)| start));
        };
        codecs.extend(last.replace((place, codec)).map(|(_, codec)| codec));
        place = Place { pos: place.pos + header.frame_len(), expected: header.end() };
    }
    codecs.extend(last.map(|(_, codec)| codec));
    Ok(place)
}
