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

/// Why a frame could not be encoded.
#[derive(Debug)]
pub(crate) enum EncodeError {
    /// The codec's output is too large for one frame: the caller must split the records.
    TooLarge,
    /// The codec failed.
    Failed(Error),
}

/// Appends the frame of `count` records to `out` and returns its header. `raw` holds the records as laid out in a
/// frame.
pub(crate) fn encode_frame(
    codec: &dyn Codec,
    log: &LogIdentity,
    base: Offset,
    count: u32,
    raw: &[u8],
    out: &mut Vec<u8>,
) -> Result<FrameHeader, EncodeError> {
    let start = out.len();
    let encoded = encode_at(start, codec, log, base, count, raw, out);
    if encoded.is_err() {
        out.truncate(start);
    }
    encoded
}

fn encode_at(
    start: usize,
    codec: &dyn Codec,
    log: &LogIdentity,
    base: Offset,
    count: u32,
    raw: &[u8],
    out: &mut Vec<u8>,
) -> Result<FrameHeader, EncodeError> {
    let uncompressed_len = bounded(raw.len())?;
    let context = FrameContext::new(log, base, count, uncompressed_len);
    out.extend_from_slice(&[0; HEADER_LEN]);
    write_extended_codec(codec.number(), out);
    let before = out.len();
    let failed = |source: PluginError| {
        EncodeError::Failed(Error::Plugin {
            plugin: codec.name().to_owned(),
            operation: "encode",
            source: source.into(),
        })
    };
    match catch_unwind(AssertUnwindSafe(|| codec.encode(&context, raw, out))) {
        Ok(Ok(())) if out.len() > before => {}
        Ok(Ok(())) => return Err(failed("it produced no bytes".into())),
        Ok(Err(error)) => return Err(failed(error)),
        Err(_) => return Err(failed("it panicked".into())),
    }
    let stored_len = bounded(out.len() - start - HEADER_LEN)?;
    let mut header =
        FrameHeader { flags: codec.number().header_id(), count, base, uncompressed_len, stored_len, crc: 0 };
    let stored = out.get(start + HEADER_LEN..).unwrap_or_default();
    header.crc = header.crc_with(stored);
    if let Some(room) = out.get_mut(start..).and_then(|frame| frame.first_chunk_mut::<HEADER_LEN>()) {
        *room = header.encode();
    }
    Ok(header)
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

fn bounded(len: usize) -> Result<u32, EncodeError> {
    u32::try_from(len).ok().filter(|&len| len <= MAX_FRAME_BYTES).ok_or(EncodeError::TooLarge)
}
