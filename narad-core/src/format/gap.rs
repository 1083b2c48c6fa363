//! Gaps: they stand among the records of a sparse frame, in place of those that compaction has removed.

use super::record::{LEN_PREFIX, prefixed_len, read_varint, write_varint};

/// The first byte of a gap, where a record has its version.
const GAP_VERSION: u8 = 0x04;

/// Consecutive offsets without a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Gap {
    /// How many, at least 1.
    pub(crate) offsets: u64,
    /// The commit time of the first removed record. It keeps the age of a segment.
    pub(crate) committed_at_ms: i64,
}

impl Gap {
    /// Appends the gap with its length prefix.
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        let mut body = vec![GAP_VERSION];
        write_varint(self.offsets, &mut body);
        body.extend_from_slice(&self.committed_at_ms.to_be_bytes());
        write_entry(&body, out);
    }

    /// Parses an entry without its length prefix. Returns `None` if it is no gap.
    pub(crate) fn parse(entry: &[u8]) -> Option<Self> {
        let (offsets, time) = read_varint(entry.strip_prefix(&[GAP_VERSION])?)?;
        let committed_at_ms = i64::from_be_bytes(time.try_into().ok()?);
        (offsets > 0).then_some(Self { offsets, committed_at_ms })
    }
}

/// Appends a record or a gap with its length prefix. It comes from a frame, so its length fits.
pub(crate) fn write_entry(entry: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&u32::try_from(entry.len()).unwrap_or(u32::MAX).to_be_bytes());
    out.extend_from_slice(entry);
}

/// The records and gaps of a sparse frame.
pub(crate) struct SparseEntries {
    /// The start of each, after its length prefix, and its length.
    pub(crate) places: Vec<(u32, u32)>,
    /// For each, how many offsets the frame covers up to its end.
    pub(crate) covered: Vec<u32>,
}

/// Splits the uncompressed payload of a sparse frame that covers `count` offsets.
pub(crate) fn sparse_entries(raw: &[u8], count: u32) -> Result<SparseEntries, &'static str> {
    const WRONG_COUNT: &str = "the records and gaps of a frame do not cover its offsets";
    let mut entries = SparseEntries { places: Vec::new(), covered: Vec::new() };
    let mut pos = 0;
    let mut covered = 0_u32;
    while let Some(rest) = raw.get(pos..).filter(|rest| !rest.is_empty()) {
        let entry = prefixed_len(rest).and_then(|len| rest.get(LEN_PREFIX..len));
        let entry = entry.ok_or("a record reaches past the end of its frame")?;
        let offsets = u32::try_from(Gap::parse(entry).map_or(1, |gap| gap.offsets)).ok();
        covered = offsets.and_then(|offsets| covered.checked_add(offsets)).ok_or(WRONG_COUNT)?;
        let place = u32::try_from(pos + LEN_PREFIX).ok().zip(u32::try_from(entry.len()).ok());
        entries.places.push(place.ok_or("frame too long")?);
        entries.covered.push(covered);
        pos += LEN_PREFIX + entry.len();
    }
    if covered == count { Ok(entries) } else { Err(WRONG_COUNT) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{Batch, RecordError, records};

    #[test]
    fn cp_21_a_gap_has_the_bytes_of_the_format_and_is_no_record_for_codecs() {
        let mut raw = Vec::new();
        Gap { offsets: 300, committed_at_ms: 7 }.write(&mut raw);

        assert_eq!(raw, [0, 0, 0, 11, 4, 0xAC, 2, 0, 0, 0, 0, 0, 0, 0, 7]);
        assert_eq!(records(&raw).collect::<Vec<_>>(), [Err(RecordError::Version)]);
    }

    #[test]
    fn cp_20_the_entries_of_a_sparse_frame_must_cover_its_count() {
        let mut raw = Batch::of(b"k", b"v").as_bytes().to_vec();
        Gap { offsets: 9, committed_at_ms: 0 }.write(&mut raw);

        assert_eq!(sparse_entries(&raw, 10).unwrap().covered, [1, 10]);
        assert!(sparse_entries(&raw, 9).is_err() && sparse_entries(&raw, 11).is_err());
        assert!(sparse_entries(&raw[..raw.len() - 1], 10).is_err());
        Gap { offsets: u32::MAX.into(), committed_at_ms: 0 }.write(&mut raw);
        assert!(sparse_entries(&raw, 9).is_err(), "the sum must not wrap");
    }
}
