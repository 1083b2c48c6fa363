//! The stored index of a sealed segment: where some of its frames begin, and when they were committed.

use std::num::NonZeroI64;

use super::{
    Offset, crc32c,
    record::{read_varint, write_varint},
};

/// The magic and the version.
const START: [u8; 8] = *b"NAIX\x01\0\0\0";
/// Bytes before the entries.
pub(crate) const INDEX_HEADER_LEN: usize = 40;

/// A frame that an index names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IndexEntry {
    /// The frame's first offset.
    pub(crate) base: Offset,
    /// Where the frame begins in the file.
    pub(crate) pos: u64,
    /// The CRC in the frame's header.
    pub(crate) crc: u32,
    /// The commit time of its first record, if that is known.
    pub(crate) commit_ms: Option<NonZeroI64>,
}

/// The segment that an index belongs to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IndexedSegment {
    pub(crate) base: Offset,
    /// The base of the next segment.
    pub(crate) end: Offset,
    /// The length of its file.
    pub(crate) len: u64,
}

impl IndexedSegment {
    /// Returns the bytes with which its index begins.
    fn start(self) -> Vec<u8> {
        [START, self.base.get().to_be_bytes(), self.end.get().to_be_bytes(), self.len.to_be_bytes()].concat()
    }

    /// Returns the index file for `entries`, whose offsets and positions must ascend. Leaves out times that go back.
    pub(crate) fn encode(self, entries: &[IndexEntry]) -> Vec<u8> {
        let mut last_ms = entries.first().and_then(|first| first.commit_ms).map_or(0, NonZeroI64::get);
        let mut last_base = self.base;
        let mut last_pos = 0;
        let mut out = self.start();
        out.extend(last_ms.to_be_bytes());
        for entry in entries {
            let time = entry.commit_ms.map(NonZeroI64::get).filter(|time| *time >= last_ms);
            write_varint(entry.base.since(last_base), &mut out);
            write_varint(entry.pos.saturating_sub(last_pos), &mut out);
            write_varint(time.map_or(0, |time| time.abs_diff(last_ms).saturating_add(1)), &mut out);
            out.extend(entry.crc.to_be_bytes());
            last_base = entry.base;
            last_pos = entry.pos;
            last_ms = time.unwrap_or(last_ms);
        }
        out.extend(crc32c(&out).to_be_bytes());
        out
    }

    /// Returns the commit time of the first record, if `bytes` begin this segment's index. No checksum confirms it.
    pub(crate) fn first_commit_ms(self, bytes: &[u8]) -> Option<NonZeroI64> {
        NonZeroI64::new(self.split_header(bytes)?.0)
    }

    /// Returns the entries of an index file, or `None` if it is damaged or belongs to another segment.
    pub(crate) fn decode(self, bytes: &[u8]) -> Option<Vec<IndexEntry>> {
        let (content, crc) = bytes.split_last_chunk()?;
        if crc32c(content).to_be_bytes() != *crc {
            return None;
        }
        let (mut last_ms, mut rest) = self.split_header(content)?;
        let mut base = self.base;
        let mut pos = 0u64;
        let mut entries = Vec::new();
        while !rest.is_empty() {
            let (offsets, after) = read_varint(rest)?;
            let (distance, after) = read_varint(after)?;
            let (time, after) = read_varint(after)?;
            let (crc, after) = after.split_first_chunk()?;
            base = base.checked_add(offsets)?;
            pos = pos.checked_add(distance).filter(|pos| *pos < self.len)?;
            last_ms = last_ms.checked_add_unsigned(time.saturating_sub(1))?;
            let commit_ms = NonZeroI64::new(last_ms).filter(|_| time > 0);
            entries.push(IndexEntry { base, pos, crc: u32::from_be_bytes(*crc), commit_ms });
            rest = after;
        }
        Some(entries)
    }

    /// Returns the time in the header, and the bytes after it.
    fn split_header(self, bytes: &[u8]) -> Option<(i64, &[u8])> {
        let (time, rest) = bytes.strip_prefix(&*self.start())?.split_first_chunk()?;
        Some((i64::from_be_bytes(*time), rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment() -> IndexedSegment {
        IndexedSegment { base: 5.into(), end: 900.into(), len: 1000 }
    }

    fn entry(base: u32, pos: u64, commit_ms: i64) -> IndexEntry {
        IndexEntry { base: base.into(), pos, crc: base, commit_ms: NonZeroI64::new(commit_ms) }
    }

    #[test]
    fn rd_06_the_bytes_of_an_index_are_as_the_format_says() {
        let entries = [entry(5, 0, 70), entry(8, 300, 0), entry(9, 400, 72)];

        let bytes = segment().encode(&entries);

        let header =
            [START, 5u64.to_be_bytes(), 900u64.to_be_bytes(), 1000u64.to_be_bytes(), 70u64.to_be_bytes()];
        let body = [&[0, 0, 1, 0, 0, 0, 5][..], &[3, 0xAC, 2, 0, 0, 0, 0, 8], &[1, 100, 3, 0, 0, 0, 9]];
        assert_eq!(bytes[..INDEX_HEADER_LEN], header.concat());
        assert_eq!(bytes[INDEX_HEADER_LEN..bytes.len() - 4], body.concat());
        assert_eq!(segment().decode(&bytes).unwrap(), entries);
        assert_eq!(segment().first_commit_ms(&bytes[..INDEX_HEADER_LEN]), NonZeroI64::new(70));
    }

    #[test]
    fn rd_06_a_time_that_goes_back_is_left_out() {
        let bytes = segment().encode(&[entry(5, 0, 70), entry(6, 10, 69), entry(7, 20, 71)]);

        assert_eq!(segment().decode(&bytes).unwrap(), [entry(5, 0, 70), entry(6, 10, 0), entry(7, 20, 71)]);
    }

    #[test]
    fn rd_06_a_damaged_index_and_that_of_another_segment_are_refused() {
        let bytes = segment().encode(&[entry(5, 0, 70), entry(8, 300, 71)]);

        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(segment().decode(&damaged), None, "byte {at}");
            assert_eq!(segment().decode(&bytes[..at]), None, "the first {at} bytes");
        }
        assert_eq!(IndexedSegment { base: 4.into(), ..segment() }.decode(&bytes), None);
        assert_eq!(IndexedSegment { end: 901.into(), ..segment() }.decode(&bytes), None);
        assert_eq!(IndexedSegment { len: 1001, ..segment() }.decode(&bytes), None);
        assert_eq!(segment().decode(&segment().encode(&[entry(5, 1000, 70)])), None, "beyond the file");
    }
}
