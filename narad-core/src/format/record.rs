//! Records, the unit of reading, and batches of records, which become the payload of a frame.

use std::ops::Range;

use bytes::Bytes;

use super::{Headers, MAX_FRAME_BYTES, Offset, RecordParts, RecordRef};

/// The first byte of a record that has only a key and a payload.
pub const RECORD_VERSION: u8 = 0x02;
/// The first byte of a record with headers, a create time, a null key or a null payload.
pub const FULL_RECORD_VERSION: u8 = 0x03;

pub(super) const LEN_PREFIX: usize = 4;
pub(super) const TIME_LEN: usize = 8;
const MAX_VARINT_LEN: usize = 10;

/// A committed record. It is a view into the decoded buffer of its frame.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct Record {
    /// The record's position in the partition.
    pub offset: Offset,
    /// The key; empty if there is none.
    pub key: Bytes,
    /// When the record was committed, in Unix milliseconds. Never decreases along a partition within a process.
    pub committed_at_ms: i64,
    /// The message itself; may be empty.
    pub payload: Bytes,
    /// The headers. [`is_empty`](Headers::is_empty) says if there are none.
    #[serde(with = "super::headers_as_bytes")]
    pub headers: Headers,
    /// When the producer created the message, in Unix milliseconds, if the producer set it.
    pub created_at_ms: Option<i64>,
    /// True if the key is null. `key` is empty then.
    pub null_key: bool,
    /// True if the payload is null. `payload` is empty then.
    pub null_payload: bool,
}

/// Why bytes are not a valid record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordError {
    /// The length before the record reaches past the end of its frame.
    #[error("record reaches past the end of its frame")]
    Length,
    /// The version byte is neither 2 nor 3.
    #[error("unknown record version")]
    Version,
    /// The key's length is malformed or reaches past the end.
    #[error("malformed key length")]
    Key,
    /// The record ends before the end of its commit time or create time.
    #[error("record cut short")]
    Short,
    /// The headers are malformed or reach past the end.
    #[error("malformed headers")]
    Headers,
    /// Bytes follow although the payload is null.
    #[error("a null payload with bytes")]
    Payload,
    /// The record has flags that this version does not know. If its frame's checksum is valid, a newer version wrote
    /// it.
    #[error("record of a newer format, with the flags {0:#04x}")]
    Newer(u8),
}

impl Record {
    /// Creates a record with only a key and a payload, for tests of plugins that receive records.
    pub fn new(
        offset: Offset,
        committed_at_ms: i64,
        key: impl Into<Bytes>,
        payload: impl Into<Bytes>,
    ) -> Self {
        Self {
            offset,
            key: key.into(),
            committed_at_ms,
            payload: payload.into(),
            headers: Headers::default(),
            created_at_ms: None,
            null_key: false,
            null_payload: false,
        }
    }

    /// Returns the fields that the producer set, for [`Batch::push_parts`].
    pub fn parts(&self) -> RecordParts<'_> {
        RecordParts {
            key: (!self.null_key).then_some(&*self.key),
            payload: (!self.null_payload).then_some(&*self.payload),
            created_at_ms: self.created_at_ms,
            headers: self.headers.view(),
        }
    }

    /// Returns the size of key, payload and headers in bytes.
    pub fn size(&self) -> usize {
        self.key.len() + self.payload.len() + self.headers.size()
    }

    /// Decodes one record (without its length prefix); key, payload and headers share `bytes`.
    ///
    /// # Errors
    /// The part of the envelope that is malformed.
    pub fn decode(offset: Offset, bytes: &Bytes) -> Result<Self, RecordError> {
        Self::decode_in(offset, bytes, 0..bytes.len())
    }

    /// Decodes the record in the part `range` of `bytes`; key, payload and headers share `bytes`.
    #[inline]
    pub(crate) fn decode_in(offset: Offset, bytes: &Bytes, range: Range<usize>) -> Result<Self, RecordError> {
        let record = RecordRef::parse(bytes.get(range.clone()).unwrap_or_default())?;
        // The payload is the last part of a record.
        let payload = range.end - record.payload.len()..range.end;
        Ok(Self {
            offset,
            key: if record.key.is_empty() { Bytes::new() } else { bytes.slice_ref(record.key) },
            committed_at_ms: record.committed_at_ms,
            payload: bytes.slice(payload),
            headers: record.headers.shared(bytes),
            created_at_ms: record.created_at_ms,
            null_key: record.null_key,
            null_payload: record.null_payload,
        })
    }
}

/// Records to be written together, stored in the form that they have inside a frame.
///
/// Adding a record copies its key and payload once, and allocates nothing beyond the buffer. The engine fills in the
/// commit time.
#[derive(Debug, Clone, Default, Eq)]
pub struct Batch {
    raw: Vec<u8>,
    count: u32,
    largest: u64,
    /// The time of the last [`stamp`](Self::stamp), and the size of the records that got it. Removing records must
    /// reset this.
    stamped: (i64, usize),
}

/// Batches with the same bytes are equal, however they were stamped.
impl PartialEq for Batch {
    fn eq(&self, other: &Self) -> bool {
        self.raw == other.raw
    }
}

impl Batch {
    /// Creates an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty batch with room for `bytes` of encoded records.
    pub fn with_capacity(bytes: usize) -> Self {
        Self { raw: Vec::with_capacity(bytes), ..Self::default() }
    }

    /// Creates an empty batch with room for `records` records, whose keys and payloads have `bytes` in total.
    pub fn with_room(records: usize, bytes: usize) -> Self {
        /// The maximum overhead of a record beyond its key and payload, in bytes.
        const ENVELOPE: usize = LEN_PREFIX + 1 + MAX_VARINT_LEN + TIME_LEN;
        Self::with_capacity(bytes.saturating_add(records.saturating_mul(ENVELOPE)))
    }

    /// Creates a batch of one record.
    pub fn of(key: &[u8], payload: &[u8]) -> Self {
        let mut batch = Self::with_room(1, key.len() + payload.len());
        batch.push(key, payload);
        batch
    }

    /// Adds a record with a key and a payload. A record that is too large for a frame is accepted here. The log refuses
    /// it with [`Error::RecordTooLarge`](crate::Error::RecordTooLarge) before it writes anything.
    pub fn push(&mut self, key: &[u8], payload: &[u8]) {
        /// All that comes before the payload if the key is empty.
        const WITHOUT_KEY: [u8; LEN_PREFIX + 2 + TIME_LEN] =
            [0, 0, 0, 0, RECORD_VERSION, 0, 0, 0, 0, 0, 0, 0, 0, 0];

        let start = self.raw.len();
        if key.is_empty() {
            self.raw.extend_from_slice(&WITHOUT_KEY);
        } else {
            self.raw.extend_from_slice(&[0; LEN_PREFIX]);
            self.raw.push(RECORD_VERSION);
            write_varint(key.len() as u64, &mut self.raw);
            self.raw.extend_from_slice(key);
            self.raw.extend_from_slice(&[0; TIME_LEN]);
        }
        self.raw.extend_from_slice(payload);
        self.end_record(start);
    }

    /// Adds a record that can have headers, a create time, a null key or a null payload. Without any of them, it writes
    /// the same bytes as [`push`](Self::push), which older versions of the engine can read too.
    pub fn push_parts(&mut self, parts: RecordParts<'_>) {
        if let Some((key, payload)) = parts.plain() {
            return self.push(key, payload);
        }
        let start = self.raw.len();
        self.raw.extend_from_slice(&[0; LEN_PREFIX]);
        parts.write(&mut self.raw);
        self.end_record(start);
    }

    /// Fills in the length of the record at `start`, which is complete now, and counts it.
    #[inline]
    fn end_record(&mut self, start: usize) {
        let with_prefix = self.raw.len() - start;
        // The log refuses a record whose length does not fit, because of `largest`.
        let len = u32::try_from(with_prefix - LEN_PREFIX).unwrap_or(u32::MAX);
        if let Some(prefix) = self.raw.get_mut(start..).and_then(|rest| rest.first_chunk_mut::<LEN_PREFIX>())
        {
            *prefix = len.to_be_bytes();
        }
        self.largest = self.largest.max(with_prefix as u64);
        self.count = self.count.saturating_add(1);
    }

    /// Returns the number of records.
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Returns true if the batch has no records.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the size of the records in a frame, before the codec.
    pub fn size(&self) -> usize {
        self.raw.len()
    }

    /// Returns the records in the form they have inside a frame. Commit times may not be filled in yet.
    pub fn as_bytes(&self) -> &[u8] {
        &self.raw
    }

    /// Returns the number of records, and the records as laid out in a frame.
    pub(crate) fn into_parts(self) -> (u32, Vec<u8>) {
        (self.count, self.raw)
    }

    /// Checks that each record alone fits in a frame.
    pub(crate) fn check_size(&self) -> Result<(), crate::Error> {
        let limit = u64::from(MAX_FRAME_BYTES);
        if self.largest > limit {
            return Err(crate::Error::RecordTooLarge { bytes: self.largest, limit });
        }
        Ok(())
    }

    /// Reserves room for `bytes` more of encoded records.
    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.raw.reserve(bytes);
    }

    /// Appends all records of `other`.
    #[doc(hidden)]
    pub fn append(&mut self, other: &Self) {
        self.raw.extend_from_slice(&other.raw);
        self.count = self.count.saturating_add(other.count);
        self.largest = self.largest.max(other.largest);
    }

    /// Empties the batch. Keeps its memory unless that has grown beyond `keep` bytes.
    pub(crate) fn clear(&mut self, keep: usize) {
        self.raw.clear();
        self.raw.shrink_to(keep);
        self.count = 0;
        self.largest = 0;
        self.stamped = (0, 0);
    }

    /// Sets the commit time of every record to `unix_ms`.
    pub fn stamp(&mut self, unix_ms: i64) {
        if self.stamped == (unix_ms, self.raw.len()) {
            return;
        }
        self.stamped = (unix_ms, self.raw.len());
        let mut rest = self.raw.as_mut_slice();
        while let Some((prefix, tail)) = rest.split_first_chunk_mut::<LEN_PREFIX>() {
            let len = u32::from_be_bytes(*prefix) as usize;
            let Some((record, next)) = tail.split_at_mut_checked(len) else { return };
            if let Some(time) = time_field(record) {
                *time = unix_ms.to_be_bytes();
            }
            rest = next;
        }
    }

    /// Splits the records into runs of at most `limit` bytes, each with its record count. A larger single record
    /// becomes a run of its own.
    pub(crate) fn runs(&self, limit: usize) -> Vec<(u32, &[u8])> {
        match self.raw.len() {
            0 => Vec::new(),
            len if len <= limit => vec![(self.count, &self.raw)],
            _ => Self::runs_of(&self.raw, limit),
        }
    }

    /// Like [`runs`](Self::runs), for records as they are laid out in a batch.
    pub(crate) fn runs_of(mut rest: &[u8], limit: usize) -> Vec<(u32, &[u8])> {
        let mut runs = Vec::new();
        while !rest.is_empty() {
            let (mut count, mut end) = (0, 0);
            while let Some(len) = rest.get(end..).and_then(prefixed_len) {
                if count > 0 && end + len > limit {
                    break;
                }
                (count, end) = (count + 1, end + len);
            }
            let Some((run, next)) = rest.split_at_checked(end).filter(|(run, _)| !run.is_empty()) else {
                break;
            };
            runs.push((count, run));
            rest = next;
        }
        runs
    }
}

/// Collects `(key, payload)` pairs into a batch.
impl<K: AsRef<[u8]>, P: AsRef<[u8]>> FromIterator<(K, P)> for Batch {
    fn from_iter<I: IntoIterator<Item = (K, P)>>(records: I) -> Self {
        /// The first record may be far larger than the others, so the guess has a limit, in bytes.
        const MAX_GUESS: usize = 2 << 20;

        let mut records = records.into_iter();
        let Some((key, payload)) = records.next() else { return Self::new() };
        let mut batch = Self::of(key.as_ref(), payload.as_ref());
        batch.reserve(batch.size().saturating_mul(records.size_hint().0).min(MAX_GUESS));
        for (key, payload) in records {
            batch.push(key.as_ref(), payload.as_ref());
        }
        batch
    }
}

/// Splits the uncompressed payload of a frame into its `count` records.
///
/// # Errors
/// The payload is invalid: a length prefix reaches past the end, or bytes are left over.
pub fn split_records(raw: &Bytes, count: u32) -> Result<Vec<Bytes>, &'static str> {
    let ranges = record_starts(raw, count)?;
    Ok(ranges.into_iter().map(|(start, len)| raw.slice(start as usize..(start + len) as usize)).collect())
}

/// Returns the position of each of the `count` records in `raw`: its start (after the length prefix) and length.
pub(crate) fn record_starts(raw: &[u8], count: u32) -> Result<Vec<(u32, u32)>, &'static str> {
    if (count as usize).saturating_mul(LEN_PREFIX) > raw.len() {
        return Err("more records than its length can hold");
    }
    let (mut starts, mut pos) = (Vec::with_capacity(count as usize), 0usize);
    for _ in 0..count {
        let len =
            raw.get(pos..).and_then(prefixed_len).ok_or("a record reaches past the end of its frame")?;
        let (start, body) = (pos + LEN_PREFIX, len - LEN_PREFIX);
        if start + body > raw.len() {
            return Err("a record reaches past the end of its frame");
        }
        starts.push((
            u32::try_from(start).map_err(|_| "frame too long")?,
            u32::try_from(body).map_err(|_| "frame too long")?,
        ));
        pos += len;
    }
    if pos == raw.len() { Ok(starts) } else { Err("bytes left over behind the last record of a frame") }
}

/// Returns the length of the record at the start of `bytes`, including its prefix.
fn prefixed_len(bytes: &[u8]) -> Option<usize> {
    let prefix = bytes.first_chunk::<LEN_PREFIX>()?;
    LEN_PREFIX.checked_add(u32::from_be_bytes(*prefix) as usize)
}

/// Returns the commit time inside an encoded record.
fn time_field(record: &mut [u8]) -> Option<&mut [u8; TIME_LEN]> {
    let (&version, rest) = record.split_first()?;
    // The flags are in front of the key.
    let rest = if version == FULL_RECORD_VERSION { rest.get(1..)? } else { rest };
    let (key_len, after_len) = read_varint(rest)?;
    let start = record.len() - after_len.len() + usize::try_from(key_len).ok()?;
    record.get_mut(start..)?.first_chunk_mut()
}

/// Reads an unsigned LEB128 number. Returns the number and the bytes after it, or `None` if it is cut short or exceeds
/// 64 bits.
#[inline]
pub(super) fn read_varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    match bytes.split_first()? {
        (&short, rest) if short < 0x80 => Some((u64::from(short), rest)),
        _ => read_long_varint(bytes),
    }
}

fn read_long_varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let mut value = 0u64;
    for (index, &byte) in bytes.iter().enumerate().take(MAX_VARINT_LEN) {
        let bits = u64::from(byte & 0x7F);
        if index == MAX_VARINT_LEN - 1 && bits > 1 {
            return None;
        }
        value |= bits << (7 * index);
        if byte & 0x80 == 0 {
            return bytes.get(index + 1..).map(|rest| (value, rest));
        }
    }
    None
}

/// Writes an unsigned LEB128 number.
pub(super) fn write_varint(mut value: u64, out: &mut Vec<u8>) {
    loop {
        let byte = (value & 0x7F) as u8;
        value >>= 7;
        if value == 0 {
            out.push(byte);
            return;
        }
        out.push(byte | 0x80);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fm_01_record_bytes_are_the_keyed_envelope() {
        let mut batch = Batch::of(b"k", b"pay");
        batch.stamp(0x0102_0304_0506_0708);
        assert_eq!(batch.as_bytes(), [0, 0, 0, 14, 2, 1, b'k', 1, 2, 3, 4, 5, 6, 7, 8, b'p', b'a', b'y']);
        let record = Record::decode(Offset::ZERO, &Bytes::copy_from_slice(&batch.as_bytes()[4..])).unwrap();
        assert_eq!((&record.key[..], &record.payload[..]), (&b"k"[..], &b"pay"[..]));
        assert_eq!(record.committed_at_ms, 0x0102_0304_0506_0708);
    }

    #[test]
    fn fm_01_empty_keys_and_payloads_are_records() {
        let mut batch = Batch::new();
        batch.push(b"", b"");
        batch.push(b"", b"x");
        let raw = Bytes::copy_from_slice(batch.as_bytes());
        let records = split_records(&raw, 2).unwrap();
        let first = Record::decode(Offset::ZERO, &records[0]).unwrap();
        assert!(first.key.is_empty() && first.payload.is_empty());
    }

    #[test]
    fn rc_09_frames_that_cannot_be_true_are_refused() {
        let raw = Bytes::copy_from_slice(Batch::of(b"", b"abc").as_bytes());
        assert!(split_records(&raw, 1).is_ok());
        assert!(split_records(&raw, 2).is_err(), "a second record is not there");
        assert!(split_records(&raw.slice(..raw.len() - 1), 1).is_err(), "prefix past the end");
        let longer = Bytes::from([&raw[..], &[0]].concat());
        assert!(split_records(&longer, 1).is_err(), "a byte left over");
        assert!(split_records(&raw, u32::MAX).is_err(), "4 x count above the length");
    }

    #[test]
    fn fm_01_malformed_envelopes_say_what_is_wrong() {
        let decode = |bytes: &[u8]| Record::decode(Offset::ZERO, &Bytes::copy_from_slice(bytes)).unwrap_err();
        assert_eq!(decode(&[]), RecordError::Version);
        assert_eq!(decode(&[1, 0, 0, 0, 0, 0, 0, 0, 0, 0]), RecordError::Version);
        assert_eq!(decode(&[2]), RecordError::Key);
        assert_eq!(decode(&[2, 5, b'a']), RecordError::Key);
        assert_eq!(decode(&[2, 0, 0, 0]), RecordError::Short);
        let overlong = [&[2][..], &[0xFF; 10], &[1]].concat();
        assert_eq!(decode(&overlong), RecordError::Key);
    }

    #[test]
    fn runs_keep_every_record_whole_and_in_order() {
        let batch: Batch = (0..10u8).map(|n| ([n], vec![n; usize::from(n)])).collect();
        let runs = batch.runs(40);
        assert!(runs.len() > 1);
        assert_eq!(runs.iter().map(|(count, _)| count).sum::<u32>(), 10);
        assert_eq!(
            runs.iter().flat_map(|(_, bytes)| bytes.iter().copied()).collect::<Vec<_>>(),
            batch.as_bytes()
        );
        assert_eq!(batch.runs(1).len(), 10);
    }

    #[test]
    fn a_stamp_reaches_every_record_whatever_was_stamped_before() {
        let times = |batch: &mut Batch, unix_ms| -> Vec<i64> {
            batch.stamp(unix_ms);
            let records = split_records(&Bytes::copy_from_slice(batch.as_bytes()), batch.count).unwrap();
            records.iter().map(|raw| Record::decode(Offset::ZERO, raw).unwrap().committed_at_ms).collect()
        };
        let mut batch = Batch::of(b"", b"a");
        assert_eq!(times(&mut batch, 7), [7]);
        batch.clear(0);
        batch.push(b"", b"a");
        assert_eq!(times(&mut batch, 7), [7]);
        batch.append(&Batch::of(b"", b"a"));
        assert_eq!(times(&mut batch, 7), [7, 7]);
        assert_eq!(times(&mut batch, 0), [0, 0]);
        assert_eq!(batch, Batch::from_iter([("", "a"); 2]));
    }

    #[test]
    fn varints_round_trip() {
        for value in [0, 1, 127, 128, 300, u64::from(u32::MAX), u64::MAX] {
            let mut out = Vec::new();
            write_varint(value, &mut out);
            assert_eq!(read_varint(&out), Some((value, &[][..])));
        }
    }
}
