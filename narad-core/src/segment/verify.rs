//! Reads frames back after they were written, through buffers of limited size that are reused.

use std::io;

use super::Buffers;
use crate::{
    disk::{File, FileExt},
    format::{FRAME_MAGIC, FrameHeader, HEADER_LEN, crc32c_append, header_crc},
};

const CHUNK: usize = 256 << 10;

static BUFFERS: Buffers = Buffers::new();

/// Returns true if the frame with this header is at `pos`: the same header, and a valid CRC.
pub(crate) fn is_written(file: &dyn File, pos: u64, header: &FrameHeader) -> io::Result<bool> {
    let mut buffer = BUFFERS.take();
    let holds = check(file, pos, header, &mut buffer);
    BUFFERS.give_back(buffer);
    holds
}

fn check(file: &dyn File, pos: u64, header: &FrameHeader, buffer: &mut Vec<u8>) -> io::Result<bool> {
    let mut left = usize::try_from(header.frame_len()).map_err(|_| io::ErrorKind::FileTooLarge)?;
    let (mut at, mut crc) = (pos, None);
    while left > 0 {
        let len = left.min(CHUNK);
        if buffer.len() < len {
            buffer.resize(len, 0);
        }
        let Some(chunk) = buffer.get_mut(..len) else { return Ok(false) };
        if file.read_full_at(chunk, at)? < len {
            return Ok(false);
        }
        crc = match crc {
            None => {
                let Some((found, stored)) = chunk.split_first_chunk::<HEADER_LEN>() else { return Ok(false) };
                if *found != header.encode() || found.first_chunk() != Some(&FRAME_MAGIC) {
                    return Ok(false);
                }
                Some(crc32c_append(header_crc(found), stored))
            }
            Some(crc) => Some(crc32c_append(crc, chunk)),
        };
        (at, left) = (at + len as u64, left - len);
    }
    Ok(crc == Some(header.crc))
}
