//! Compresses, checks and decompresses a single zstd frame, with reused contexts. Never trusts a frame before it is
//! checked.
//!
//! The codecs `zstd` and `zstd-dict` share this module. Not promised: any release can change it.

use std::io::{self, Cursor};

use narad_core::plugin::Pool;
use zstd::zstd_safe::{self, CCtx, CDict, DCtx, DDict};

/// The largest window that is accepted. A frame holds at most 256 MiB, so it never needs a larger one.
const MAX_WINDOW: u64 = 1 << 28;
/// Larger compression contexts are not kept. High levels create them.
const MAX_IDLE_CONTEXT_BYTES: usize = 16 << 20;

const MAGIC: [u8; 4] = 0xFD2F_B528_u32.to_le_bytes();
const SINGLE_SEGMENT: u8 = 1 << 5;

static COMPRESSORS: Pool<CCtx<'static>> = Pool::new();
static DECOMPRESSORS: Pool<DCtx<'static>> = Pool::new();

/// Why a frame cannot be decoded or encoded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ZstdError {
    /// The bytes do not start with a zstd frame.
    #[error("not a zstd frame")]
    NotAFrame,
    /// Other bytes follow the zstd frame.
    #[error("the zstd frame takes {frame} of {stored} stored bytes")]
    Trailing {
        /// The length of the zstd frame.
        frame: usize,
        /// The number of stored bytes.
        stored: usize,
    },
    /// The zstd frame needs a window above 256 MiB.
    #[error("the zstd frame wants a window of {bytes} bytes")]
    Window {
        /// The size of the window.
        bytes: u64,
    },
    /// The content does not have the length that the frame header states.
    #[error("{actual} bytes of content where the frame states {stated}")]
    Length {
        /// The length of the content.
        actual: u64,
        /// The length the frame header states.
        stated: u32,
    },
    /// There is not enough memory for the frame or its content.
    #[error("no memory for {bytes} bytes")]
    Memory {
        /// The number of bytes that were needed.
        bytes: usize,
    },
    /// The zstd library returned an error.
    #[error("zstd: {0}")]
    Library(#[from] io::Error),
}

/// How to compress a frame.
#[derive(Clone, Copy)]
pub enum With<'a> {
    /// Without a dictionary, at this level.
    Level(i32),
    /// With a dictionary, at the level for which it was prepared.
    Dictionary(&'a CDict<'static>),
}

/// Appends `raw` as one zstd frame.
///
/// # Errors
/// `Memory` or `Library`. Nothing is appended then.
pub fn compress(with: With<'_>, raw: &[u8], out: &mut Vec<u8>) -> Result<(), ZstdError> {
    let bound = zstd_safe::compress_bound(raw.len());
    out.try_reserve(bound).map_err(|_| ZstdError::Memory { bytes: bound })?;
    let mut context = COMPRESSORS.take(|| CCtx::try_create().ok_or_else(no_context))?;
    let compressed = match with {
        With::Level(level) => context.compress(&mut at_end(out), raw, level),
        With::Dictionary(dictionary) => context.compress_using_cdict(&mut at_end(out), raw, dictionary),
    };
    if context.sizeof() <= MAX_IDLE_CONTEXT_BYTES {
        COMPRESSORS.give_back(context);
    }
    compressed.map(drop).map_err(library)
}

/// Checks without decompressing that the bytes are exactly one zstd frame, with an acceptable window and the right
/// length. Returns the number of its dictionary, or 0 if it has none.
///
/// # Errors
/// Names the check that failed.
pub fn check(stored: &[u8], stated: u32) -> Result<u32, ZstdError> {
    let window = window_of(stored).ok_or(ZstdError::NotAFrame)?;
    // Without a window, the content is the window. Its length is checked below.
    if let Some(bytes) = window.filter(|bytes| *bytes > MAX_WINDOW) {
        return Err(ZstdError::Window { bytes });
    }
    match zstd_safe::get_frame_content_size(stored) {
        Ok(Some(actual)) if actual != u64::from(stated) => {
            return Err(ZstdError::Length { actual, stated });
        }
        Ok(_) => {}
        Err(_) => return Err(ZstdError::NotAFrame),
    }
    let frame = zstd_safe::find_frame_compressed_size(stored).map_err(library)?;
    if frame != stored.len() {
        return Err(ZstdError::Trailing { frame, stored: stored.len() });
    }
    Ok(zstd_safe::get_dict_id_from_frame(stored).map_or(0, u32::from))
}

/// Appends the content of a checked frame, exactly `stated` bytes.
///
/// # Errors
/// `Length`, `Memory` or `Library`. Nothing is appended then.
pub fn decompress(
    dictionary: Option<&DDict<'static>>,
    stored: &[u8],
    stated: u32,
    out: &mut Vec<u8>,
) -> Result<(), ZstdError> {
    let bytes = usize::try_from(stated).unwrap_or(usize::MAX);
    out.try_reserve_exact(bytes).map_err(|_| ZstdError::Memory { bytes })?;
    let start = out.len();
    let mut context = DECOMPRESSORS.take(|| DCtx::try_create().ok_or_else(no_context))?;
    let decompressed = match dictionary {
        None => context.decompress(&mut at_end(out), stored),
        Some(dictionary) => context.decompress_using_ddict(&mut at_end(out), stored, dictionary),
    };
    DECOMPRESSORS.give_back(context);
    let actual = decompressed.map_err(library)?;
    if actual != bytes {
        out.truncate(start);
        return Err(ZstdError::Length { actual: actual as u64, stated });
    }
    Ok(())
}

/// Returns the window of a zstd frame, or `Some(None)` if its content is the window. Returns `None` if the bytes do not
/// start with a zstd frame. A skippable frame does not count.
fn window_of(stored: &[u8]) -> Option<Option<u64>> {
    let (descriptor, rest) = stored.strip_prefix(&MAGIC)?.split_first()?;
    if descriptor & SINGLE_SEGMENT != 0 {
        return Some(None);
    }
    let window = rest.first()?;
    let base = 1_u64 << (10 + (window >> 3));
    Some(Some(base + base / 8 * u64::from(window & 0b111)))
}

/// Returns a buffer that appends to `out` and uses its reserved capacity.
fn at_end(out: &mut Vec<u8>) -> Cursor<&mut Vec<u8>> {
    let end = out.len() as u64;
    let mut cursor = Cursor::new(out);
    cursor.set_position(end);
    cursor
}

fn no_context() -> ZstdError {
    io::Error::from(io::ErrorKind::OutOfMemory).into()
}

fn library(code: zstd_safe::ErrorCode) -> ZstdError {
    io::Error::other(zstd_safe::get_error_name(code)).into()
}
