//! Decompresses the records of a batch. It stops at a limit, whatever size or window a header announces.

use std::{fmt::Display, io::Read};

use kafka_protocol::ResponseError;
use zstd::zstd_safe::{self, zstd_sys::ZSTD_ErrorCode};

use super::records::Refusal;

/// How Java's framing of snappy begins. Two version numbers follow.
const JAVA_SNAPPY: &[u8] = b"\x82SNAPPY\0";
const JAVA_SNAPPY_HEADER_BYTES: usize = 16;
/// So many bytes of gzip or zstd have too few blocks to take a millisecond.
const FEW_BLOCKS_BYTES: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Compression {
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// Why there is no result.
#[derive(Debug)]
pub(super) enum Failure {
    AboveLimit,
    Corrupt(String),
}

impl Compression {
    /// Returns the compression that a batch's attributes name. `None` if it is not compressed.
    pub(super) fn numbered(number: u16) -> Result<Option<Self>, Refusal> {
        match number {
            0 => Ok(None),
            1 => Ok(Some(Self::Gzip)),
            2 => Ok(Some(Self::Snappy)),
            3 => Ok(Some(Self::Lz4)),
            4 => Ok(Some(Self::Zstd)),
            _ => Err(Refusal::new(
                ResponseError::UnsupportedCompressionType,
                format!("there is no compression {number}"),
            )),
        }
    }

    /// Returns true if decompressing `bytes` takes no more time than their result needs.
    ///
    /// A block of gzip or zstd costs microseconds to set up, and a frame of lz4 costs its buffers, even if they are empty.
    pub(super) fn has_little_setup(self, bytes: &[u8]) -> bool {
        match self {
            Self::Gzip | Self::Zstd => bytes.len() <= FEW_BLOCKS_BYTES,
            // The magic number, the flags, and blocks of 64 KiB.
            Self::Lz4 => matches!(bytes, [0x04, 0x22, 0x4D, 0x18, _, 0x40, ..]),
            Self::Snappy => true,
        }
    }

    /// Decompresses `bytes` to at most `limit` bytes.
    pub(super) fn decompress(self, bytes: &[u8], limit: usize) -> Result<Vec<u8>, Failure> {
        let mut out = match self {
            Self::Gzip => read_all(flate2::bufread::MultiGzDecoder::new(bytes), limit),
            Self::Snappy => snappy(bytes, limit),
            // The decoder's own buffers hold a few blocks, and the format limits a block to 8 MiB.
            Self::Lz4 => read_all(lz4_flex::frame::FrameDecoder::new(bytes), limit),
            Self::Zstd => zstd(bytes, limit),
        }?;
        if out.len() > limit {
            return Err(Failure::AboveLimit);
        }
        // The memory budget counts the length.
        if out.len() < out.capacity() / 2 {
            out.shrink_to_fit();
        }
        Ok(out)
    }
}

fn corrupt(error: impl Display) -> Failure {
    Failure::Corrupt(error.to_string())
}

/// Reads one byte more than `limit`, if there is one.
fn read_all(decoder: impl Read, limit: usize) -> Result<Vec<u8>, Failure> {
    let most = limit.saturating_add(1);
    let mut out = Vec::with_capacity(most);
    decoder.take(most as u64).read_to_end(&mut out).map_err(corrupt)?;
    Ok(out)
}

/// Decompresses in one call, because that uses the output as its window.
fn zstd(bytes: &[u8], limit: usize) -> Result<Vec<u8>, Failure> {
    let mut out = Vec::with_capacity(limit);
    match zstd_safe::decompress(&mut out, bytes) {
        Ok(_) => Ok(out),
        Err(code) if code.wrapping_neg() == ZSTD_ErrorCode::ZSTD_error_dstSize_tooSmall as usize => {
            Err(Failure::AboveLimit)
        }
        Err(code) => Err(corrupt(zstd_safe::get_error_name(code))),
    }
}

fn snappy(bytes: &[u8], limit: usize) -> Result<Vec<u8>, Failure> {
    let mut out = Vec::new();
    if !bytes.starts_with(JAVA_SNAPPY) {
        return snappy_block(bytes, &mut out, limit).map(|()| out);
    }
    let cut_short = || corrupt("a block is cut short");
    let mut rest = bytes;
    while !rest.is_empty() {
        // Java's reader takes several streams in a row.
        if rest.starts_with(JAVA_SNAPPY) {
            rest = rest.get(JAVA_SNAPPY_HEADER_BYTES..).ok_or_else(cut_short)?;
            continue;
        }
        let (size, after) = rest.split_first_chunk().ok_or_else(cut_short)?;
        let (block, after) =
            after.split_at_checked(u32::from_be_bytes(*size) as usize).ok_or_else(cut_short)?;
        snappy_block(block, &mut out, limit)?;
        rest = after;
    }
    Ok(out)
}

fn snappy_block(block: &[u8], out: &mut Vec<u8>, limit: usize) -> Result<(), Failure> {
    let start = out.len();
    let size = snap::raw::decompress_len(block).map_err(corrupt)?;
    // The densest element has 3 bytes and gives 64.
    if size > block.len().saturating_mul(22) {
        return Err(corrupt(format!("a block of {} bytes claims {size}", block.len())));
    }
    out.resize(start.checked_add(size).filter(|end| *end <= limit).ok_or(Failure::AboveLimit)?, 0);
    snap::raw::Decoder::new().decompress(block, out.get_mut(start..).unwrap_or_default()).map_err(corrupt)?;
    Ok(())
}
