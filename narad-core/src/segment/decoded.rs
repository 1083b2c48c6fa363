//! Decoded frames: readers share them, and the cache holds them.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::Bytes;

use super::{evidence::has_plausible_count, plain::Plain};
use crate::{
    error::Error,
    format::{
        CodecNumber, FrameHeader, Gap, HEADER_LEN, Offset, Record, RecordError, RecordRef, SparseEntries,
        StoredCodec, crc32c_append, header_crc, read_extended_codec, record_starts, sparse_entries,
    },
    identity::LogIdentity,
    plugin::{Codec, CodecSet, FrameContext, MissingResource},
};

/// Why the records of a frame cannot be read.
#[derive(Debug, Clone)]
pub(crate) enum Unreadable {
    /// No frame with a valid checksum has them.
    Lost(&'static str),
    /// The bytes are no valid records, or the codec refuses them.
    Corrupt(&'static str),
    /// Compaction has removed the records below this offset.
    Removed(Offset),
    /// No registered codec has this number.
    UnknownCodec(CodecNumber),
    /// The codec with that name lacks something that it needs for this frame.
    MissingResource(Arc<str>, Arc<MissingResource>),
}

impl Unreadable {
    /// Returns the error for the record at `offset`.
    pub(crate) fn error(self, offset: Offset, segment: &std::path::Path) -> Error {
        match self {
            Self::Lost(reason) | Self::Corrupt(reason) => {
                Error::Corrupt { offset, segment: segment.to_owned(), reason }
            }
            Self::Removed(next) => Error::Removed { offset, next },
            Self::UnknownCodec(number) => Error::UnknownCodec { offset, number },
            Self::MissingResource(codec, what) => Error::Lacking { offset, codec, source: what },
        }
    }
}

/// The uncompressed records of a frame. Every record read from it is a view into this one buffer.
#[derive(Debug)]
pub(crate) struct DecodedFrame {
    base: Offset,
    raw: Bytes,
    /// The memory that `raw` keeps allocated, in bytes.
    held: usize,
    /// Start and length of each record or gap in `raw`.
    records: Vec<(u32, u32)>,
    /// See [`SparseEntries::covered`]. Empty unless the frame is sparse.
    covered: Box<[u32]>,
    /// Where the segment's file has `raw` unchanged, if that is known.
    pos: Option<u64>,
}

/// What a frame has at an offset.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Stored<'a> {
    /// The bytes of a record, without its length prefix.
    Record(&'a [u8]),
    Gap(Gap),
}

impl Stored<'_> {
    /// Returns the commit time, unless the record is malformed.
    pub(crate) fn committed_at_ms(self) -> Option<i64> {
        match self {
            Self::Record(bytes) => RecordRef::parse(bytes).ok().map(|record| record.committed_at_ms),
            Self::Gap(gap) => Some(gap.committed_at_ms),
        }
    }
}

impl DecodedFrame {
    /// Parses the uncompressed payload of a frame.
    pub(crate) fn new(base: Offset, count: u32, raw: Bytes) -> Result<Self, Unreadable> {
        let records = record_starts(&raw, count).map_err(Unreadable::Corrupt)?;
        Ok(Self::with_records(base, raw, records))
    }

    fn with_records(base: Offset, raw: Bytes, records: Vec<(u32, u32)>) -> Self {
        Self { base, held: raw.len(), raw, records, covered: Box::default(), pos: None }
    }

    /// Like [`new`](Self::new), for the bytes of a batch, which are valid.
    pub(crate) fn of_batch(base: Offset, count: u32, raw: Bytes) -> Self {
        let records = record_starts(&raw, count).unwrap_or_default();
        Self::with_records(base, raw, records)
    }

    /// Returns its records as they are laid out in a frame.
    pub(crate) fn raw(&self) -> &Bytes {
        &self.raw
    }

    /// Like [`new`](Self::new), for a frame that may be sparse.
    pub(super) fn of(header: &FrameHeader, raw: Bytes) -> Result<Self, Unreadable> {
        if !header.is_sparse() {
            return Self::new(header.base, header.count, raw);
        }
        let SparseEntries { places, covered } =
            sparse_entries(&raw, header.count).map_err(Unreadable::Corrupt)?;
        Ok(Self { covered: covered.into(), ..Self::with_records(header.base, raw, places) })
    }

    /// Checks the CRC of a frame (header and stored payload, as read) and decodes it.
    pub(crate) fn decode(bytes: Bytes, codecs: &CodecSet, log: &LogIdentity) -> Result<Self, Unreadable> {
        const SHORT: Unreadable = Unreadable::Corrupt("the frame is cut short");
        let (header_bytes, stored) = bytes.split_first_chunk::<HEADER_LEN>().ok_or(SHORT)?;
        let header = FrameHeader::decode(header_bytes)
            .map_err(|_| Unreadable::Corrupt("the frame header is damaged"))?;
        let stored = stored.get(..header.stored_len as usize).ok_or(SHORT)?;
        if crc32c_append(header_crc(header_bytes), stored) != header.crc {
            return Err(Unreadable::Corrupt("the checksum does not hold"));
        }
        let (stored, held) = (bytes.slice_ref(stored), bytes.len());
        Self::decode_checked(&header, stored, held, None, codecs, log)
    }

    /// Decodes a frame whose CRC is already checked. Its bytes are a part of a buffer of `held` bytes.
    /// `pos` is where they lie in a segment's file.
    pub(crate) fn decode_checked(
        header: &FrameHeader,
        stored: Bytes,
        held: usize,
        pos: Option<u64>,
        codecs: &CodecSet,
        log: &LogIdentity,
    ) -> Result<Self, Unreadable> {
        let (raw, codec) = undo(header, &stored, codecs, log)?;
        let pos = pos.filter(|_| raw.as_ptr_range() == stored.as_ptr_range() && !header.is_sparse());
        let is_shared = stored.as_ptr_range().contains(&raw.as_ptr());
        // A small slice would keep the whole buffer in memory: copy it.
        let (raw, held) = match raw.len() {
            len if !is_shared => (raw, len),
            len if len < held / 2 => (Bytes::copy_from_slice(&raw), len),
            _ => (raw, held),
        };
        let frame = Self::of(header, raw).inspect_err(|_| {
            tracing::error!(%log, codec = codec.name(), base = %header.base, "what a codec gave back are no records");
        })?;
        Ok(Self { held, pos, ..frame })
    }

    /// Returns the size of its records in bytes.
    pub(crate) fn len(&self) -> usize {
        self.raw.len()
    }

    /// Returns the position of its records in the file and their bytes, if the codec has stored them unchanged.
    pub(super) fn in_file(&self) -> Option<(u64, &[u8])> {
        Some((self.pos?, &self.raw))
    }

    /// Returns where each record ends in those bytes.
    pub(super) fn record_ends(&self) -> impl Iterator<Item = u32> {
        self.records.iter().map(|&(start, len)| start + len)
    }

    /// Starts joining several frames, with this one first. Reserves `room` bytes.
    pub(super) fn begin(self, room: usize) -> Joined {
        let mut raw = Vec::with_capacity(room);
        raw.extend_from_slice(&self.raw);
        Joined { base: self.base, raw, records: self.records }
    }

    /// Copies as many records from `from` on as fit into `bytes`. Returns `None` if not even one does, and for a
    /// sparse frame, which is small anyway.
    pub(super) fn part(&self, from: Offset, bytes: usize) -> Option<Self> {
        if self.is_sparse() {
            return None;
        }
        let rest = self.records.get(usize::try_from(from.since(self.base)).ok()?..)?;
        let &(first, _) = rest.first()?;
        let end = |&(start, len): &(u32, u32)| start as usize + len as usize;
        let moved = rest.iter().map(|&(start, len)| (start - first, len));
        let records: Vec<_> = moved.take_while(|record| end(record) <= bytes).collect();
        let raw = Bytes::copy_from_slice(self.raw.get(first as usize..)?.get(..end(records.last()?))?);
        Some(Self::with_records(from, raw, records))
    }

    pub(super) fn is_sparse(&self) -> bool {
        !self.covered.is_empty()
    }

    /// The first offset.
    pub(crate) fn base(&self) -> Offset {
        self.base
    }

    /// The first offset after it.
    pub(crate) fn end(&self) -> Offset {
        self.base.saturating_add(self.covered.last().map_or(self.records.len() as u64, |&all| all.into()))
    }

    /// Returns how much memory it keeps allocated, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.held
            + self.records.len() * size_of::<(u32, u32)>()
            + size_of_val(&*self.covered)
            + size_of::<Self>()
    }

    /// Returns the records and gaps, each with its first offset.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (Offset, Stored<'_>)> {
        self.records.iter().scan(self.base, |next, &place| {
            let stored = self.stored(place);
            let offsets = if let Stored::Gap(gap) = stored { gap.offsets } else { 1 };
            Some((std::mem::replace(next, next.saturating_add(offsets)), stored))
        })
    }

    fn stored(&self, (start, len): (u32, u32)) -> Stored<'_> {
        let bytes = self.raw.get(start as usize..start as usize + len as usize).unwrap_or_default();
        self.is_sparse().then(|| Gap::parse(bytes)).flatten().map_or(Stored::Record(bytes), Stored::Gap)
    }

    /// Returns the record at `offset`, or why it is unreadable. `offset` must lie in the frame.
    pub(crate) fn record(&self, offset: Offset) -> Result<Record, Unreadable> {
        let within = offset.since(self.base);
        let index = match &*self.covered {
            [] => usize::try_from(within).unwrap_or(usize::MAX),
            covered => covered.partition_point(|&end| u64::from(end) <= within),
        };
        let &(start, len) = self.records.get(index).ok_or(Unreadable::Corrupt("not in its frame"))?;
        let start = start as usize;
        Record::decode_in(offset, &self.raw, start..start + len as usize).map_err(|error| {
            if let (Stored::Gap(_), Some(&end)) = (self.stored((start as u32, len)), self.covered.get(index))
            {
                return Unreadable::Removed(self.base.saturating_add(end.into()));
            }
            Unreadable::Corrupt(match error {
                RecordError::Length => "the record reaches past its frame",
                RecordError::Version => "unknown record version",
                RecordError::Key => "the record's key is malformed",
                RecordError::Short => "the record is cut short",
                RecordError::Headers => "the record's headers are malformed",
                RecordError::Payload => "the record has bytes after a null payload",
                // A newer format is reported like an unregistered codec, as for a frame.
                RecordError::Newer(flags) => return Unreadable::UnknownCodec(reserved(flags)),
            })
        })
    }
}

/// Consecutive decoded frames that are being joined into one.
#[derive(Debug)]
pub(super) struct Joined {
    base: Offset,
    raw: Vec<u8>,
    records: Vec<(u32, u32)>,
}

impl Joined {
    /// Returns the size of the records in bytes.
    pub(super) fn len(&self) -> usize {
        self.raw.len()
    }

    /// Returns the number of records.
    pub(super) fn count(&self) -> usize {
        self.records.len()
    }

    /// Adds the next frame, whose CRC is already checked.
    pub(super) fn push(
        &mut self,
        header: &FrameHeader,
        stored: &Bytes,
        codecs: &CodecSet,
        log: &LogIdentity,
    ) -> Result<(), Unreadable> {
        let (raw, _) = undo(header, stored, codecs, log)?;
        let records = record_starts(&raw, header.count).map_err(Unreadable::Corrupt)?;
        let start =
            u32::try_from(self.raw.len()).map_err(|_| Unreadable::Corrupt("too much for one buffer"))?;
        self.raw.extend_from_slice(&raw);
        self.records.extend(records.into_iter().map(|(at, len)| (start.saturating_add(at), len)));
        Ok(())
    }

    /// Returns the joined frame.
    pub(super) fn finish(self) -> DecodedFrame {
        let Self { base, mut raw, records } = self;
        if raw.len() < raw.capacity() / 2 {
            raw.shrink_to_fit();
        }
        DecodedFrame { held: raw.capacity(), ..DecodedFrame::with_records(base, raw.into(), records) }
    }
}

/// Returns the decoded records of a frame, and its codec.
pub(super) fn undo<'a>(
    header: &FrameHeader,
    stored: &Bytes,
    codecs: &'a CodecSet,
    log: &LogIdentity,
) -> Result<(Bytes, &'a dyn Codec), Unreadable> {
    let (number, stored) = match header.codec() {
        StoredCodec::Plain(number) => (number, stored.clone()),
        StoredCodec::Extended => {
            let (number, rest) =
                read_extended_codec(stored).ok_or(Unreadable::Corrupt("the codec number is malformed"))?;
            (number, stored.slice_ref(rest))
        }
        // A newer format is reported like an unregistered codec.
        StoredCodec::Reserved(flags) => return Err(Unreadable::UnknownCodec(reserved(flags))),
    };
    let codec: &dyn Codec = match codecs.get(number) {
        Some(codec) => &**codec,
        None if number == Plain.number() => &Plain,
        None => return Err(Unreadable::UnknownCodec(number)),
    };
    if !has_plausible_count(header) {
        return Err(Unreadable::Corrupt("more records than its length can hold"));
    }
    let context = FrameContext::new(log, header.base, header.count, header.uncompressed_len);
    let decoded = catch_unwind(AssertUnwindSafe(|| codec.decode_shared(&context, &stored)));
    match decoded {
        Ok(Ok(raw)) if raw.len() == header.uncompressed_len as usize => Ok((raw, codec)),
        Ok(Ok(raw)) => {
            tracing::error!(
                %log, codec = codec.name(), base = %header.base, stated = header.uncompressed_len, decoded = raw.len(),
                "a codec gave back another length than it was given"
            );
            Err(Unreadable::Corrupt("the codec returned another length than the header states"))
        }
        Ok(Err(error)) => {
            tracing::warn!(%log, codec = codec.name(), base = %header.base, %error, "a frame could not be decoded");
            Err(match error.downcast::<MissingResource>() {
                Ok(what) => Unreadable::MissingResource(codec.name().into(), Arc::new(*what)),
                Err(_) => Unreadable::Corrupt("the codec could not decode it"),
            })
        }
        Err(_) => {
            tracing::error!(%log, codec = codec.name(), base = %header.base, "a codec panicked while decoding");
            Err(Unreadable::Corrupt("the codec panicked"))
        }
    }
}

/// Returns the number under which a frame or a record with reserved bits is reported: its flags, moved out of the range
/// of real codecs.
fn reserved(flags: u8) -> CodecNumber {
    const NOT_A_CODEC: u32 = u32::MAX - 0xFF;
    CodecNumber::new(NOT_A_CODEC | u32::from(flags))
        .unwrap_or(const { CodecNumber::new(u32::MAX).expect("only 7 is no codec number") })
}
