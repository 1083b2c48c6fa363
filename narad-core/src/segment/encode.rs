//! Encodes records into a frame.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::LazyLock,
};

use memchr::memmem::Finder;

use crate::{
    error::{Error, Result},
    format::{FRAME_MAGIC, FrameHeader, HEADER_LEN, MAX_FRAME_BYTES, Offset, SPARSE, write_extended_codec},
    identity::LogIdentity,
    plugin::{Codec, FrameContext, PluginError},
};

/// Appends the frame of `count` records to `out` and returns its header. `raw` holds the records as laid out in a
/// frame.
///
/// # Errors
/// `RecordTooLarge` if they do not fit into one frame, `Plugin` if the codec fails. Nothing is appended then.
pub(crate) fn encode_frame(
    codec: &dyn Codec,
    log: &LogIdentity,
    base: Offset,
    count: u32,
    raw: &[u8],
    out: &mut Vec<u8>,
) -> Result<FrameHeader> {
    let too_large =
        || Error::RecordTooLarge { bytes: (raw.len() + HEADER_LEN) as u64, limit: MAX_FRAME_BYTES.into() };
    let bounded =
        |len: usize| u32::try_from(len).ok().filter(|&len| len <= MAX_FRAME_BYTES).ok_or_else(too_large);
    let uncompressed_len = bounded(raw.len())?;
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_LEN]);
    let stored_len = append_payload(codec, &FrameContext::new(log, base, count, uncompressed_len), raw, out)
        .and_then(|()| bounded(out.len() - start - HEADER_LEN))
        .inspect_err(|_| out.truncate(start))?;
    let mut header =
        FrameHeader { flags: codec.number().header_id(), count, base, uncompressed_len, stored_len, crc: 0 };
    if let Some((room, stored)) =
        out.get_mut(start..).and_then(|frame| frame.split_first_chunk_mut::<HEADER_LEN>())
    {
        header.crc = header.crc_with(stored);
        *room = header.encode();
    }
    Ok(header)
}

fn append_payload(
    codec: &dyn Codec,
    context: &FrameContext<'_>,
    raw: &[u8],
    out: &mut Vec<u8>,
) -> Result<()> {
    write_extended_codec(codec.number(), out);
    let before = out.len();
    let source: PluginError = match catch_unwind(AssertUnwindSafe(|| codec.encode(context, raw, out))) {
        Ok(Ok(())) if out.len() > before => return Ok(()),
        Ok(Ok(())) => "it produced no bytes".into(),
        Ok(Err(error)) => error,
        Err(_) => "it panicked".into(),
    };
    Err(Error::Plugin { plugin: codec.name().to_owned(), operation: "encode", source: source.into() })
}

/// Sets the flag [`SPARSE`] in `frame`, the bytes that were just encoded with `header`. Returns the new header.
pub(crate) fn mark_sparse(mut header: FrameHeader, frame: &mut [u8]) -> FrameHeader {
    if let Some((room, stored)) = frame.split_first_chunk_mut::<HEADER_LEN>() {
        header.flags |= SPARSE;
        header.crc = header.crc_with(stored);
        *room = header.encode();
    }
    header
}

/// Returns true if a scan could mistake part of `stored` for a frame, should the real header be lost. That is the case
/// if it contains a valid header, or the start of one that the next frame may complete. Offsets are ignored, because
/// the plausible ones depend on how many earlier frames are lost too.
pub(crate) fn may_hold_frame(stored: &[u8]) -> bool {
    static MAGIC: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(&FRAME_MAGIC));
    MAGIC.find_iter(stored).any(|at| {
        let header = stored.get(at..).and_then(<[u8]>::first_chunk).map(FrameHeader::decode);
        header.is_none_or(|header| header.is_ok())
    })
}
