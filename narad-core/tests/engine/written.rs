//! Segment files written only from docs/reference/format.md, without any engine code, so that tests can check the engine against
//! them.
#![allow(unreachable_pub, reason = "a helper of the tests")]

use std::ops::Range;

/// The size of a frame's header in bytes.
pub const HEADER: usize = 27;

/// A segment file, with the position of each frame and its records.
#[derive(Clone, Default)]
pub struct Written {
    pub bytes: Vec<u8>,
    pub frames: Vec<Frame>,
}

#[derive(Clone, Debug)]
pub struct Frame {
    pub at: Range<usize>,
    pub base: u64,
    pub payloads: Vec<Vec<u8>>,
}

impl Frame {
    /// The offset after its last record.
    pub fn end(&self) -> u64 {
        self.base + self.payloads.len() as u64
    }
}

impl Written {
    /// Appends a frame with these payloads.
    pub fn push(&mut self, compress: bool, base: u64, payloads: Vec<Vec<u8>>) {
        let start = self.bytes.len();
        self.bytes.extend(frame(compress, base, &payloads));
        self.frames.push(Frame { at: start..self.bytes.len(), base, payloads });
    }

    /// The offset after the last record.
    pub fn next(&self) -> u64 {
        self.frames.last().map_or(0, Frame::end)
    }
}

/// Encodes one frame, compressed with zstd or uncompressed.
pub fn frame(compress: bool, base: u64, payloads: &[Vec<u8>]) -> Vec<u8> {
    let mut raw = Vec::new();
    for payload in payloads {
        let record = record(b"key", payload);
        raw.extend((record.len() as u32).to_be_bytes());
        raw.extend(record);
    }
    let stored = if compress { zstd::bulk::compress(&raw, 1).unwrap() } else { raw.clone() };
    let mut bytes = vec![0xCA, 0xFE, u8::from(compress)];
    bytes.extend((payloads.len() as i32).to_be_bytes());
    bytes.extend((base as i64).to_be_bytes());
    bytes.extend((raw.len() as i32).to_be_bytes());
    bytes.extend((stored.len() as i32).to_be_bytes());
    bytes.extend([0; 4]);
    bytes.extend(stored);
    seal(&mut bytes);
    bytes
}

/// Gives the frame in `bytes` a valid checksum, even if its fields are wrong.
pub fn seal(bytes: &mut [u8]) {
    let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes[2..23]), &bytes[HEADER..]);
    bytes[23..HEADER].copy_from_slice(&crc.to_be_bytes());
}

/// Encodes a record. A third of them are of version 3, with a header.
fn record(key: &[u8], payload: &[u8]) -> Vec<u8> {
    const COMMITTED_MS: i64 = 1_767_222_000_000;
    let has_header = payload.len().is_multiple_of(3);
    let mut bytes = if has_header { vec![3, 1 << 3] } else { vec![2] };
    bytes.push(key.len() as u8);
    bytes.extend(key);
    bytes.extend(COMMITTED_MS.to_be_bytes());
    if has_header {
        bytes.extend(b"\x01\x04name\x06value");
    }
    bytes.extend(payload);
    bytes
}
