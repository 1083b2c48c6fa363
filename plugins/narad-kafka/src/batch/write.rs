//! Writes stored records as uncompressed batches for a consumer.

use bytes::Bytes;
use narad_broker::Record;

use super::{
    header::{self, Sent},
    names, varint,
};

/// A batch takes no further record once it has so many bytes. Clients check and keep a batch as a whole.
const FULL_BATCH_BYTES: usize = 1 << 20;

/// Writes the field `records` of one partition. Offsets may have gaps.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    out: Vec<u8>,
    open: Option<Open>,
}

/// The batch at the end of the output. Its header is written when it is closed.
#[derive(Debug, Clone, Copy)]
struct Open {
    start: usize,
    header: Sent,
}

/// A record as Kafka's clients see it, in the batch that it goes to.
struct Placed<'a> {
    record: &'a Record,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    time: i64,
    offset_delta: i32,
    time_delta: i64,
    header_count: usize,
    /// The size of the record without this number.
    size: usize,
    begins_batch: bool,
}

impl Writer {
    /// Returns a writer with room for `records`, up to `limit` bytes.
    pub(crate) fn for_records<'a>(records: impl IntoIterator<Item = &'a Record>, limit: usize) -> Self {
        /// What the numbers of a usual record take at most.
        const NUMBERS_BYTES: usize = 20;
        let size: usize = records.into_iter().map(|record| record.size() + NUMBERS_BYTES).sum();
        Self { out: Vec::with_capacity(size.min(limit) + header::SIZE), open: None }
    }

    /// Returns the size of the output so far, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.out.len()
    }

    /// Adds `record`, unless the output would then have more than `limit` bytes. Returns true if it was added.
    pub(crate) fn push(&mut self, record: &Record, limit: usize) -> bool {
        let placed = self.place(record);
        let new_header = if placed.begins_batch { header::SIZE } else { 0 };
        if self.out.len() + new_header + varint::size(length(placed.size)) + placed.size > limit {
            return false;
        }
        if placed.begins_batch {
            self.begin(record.offset.get(), placed.time);
        }
        if let Some(Open { header, .. }) = &mut self.open {
            header.last_delta = placed.offset_delta;
            header.max_time = header.max_time.max(placed.time);
            header.count += 1;
        }
        placed.write(&mut self.out);
        true
    }

    /// Tells the consumer that no further record lies below the offset `next`, so that it goes on there.
    ///
    /// Call it after the last record. `from` is the offset that the consumer has asked for.
    pub(crate) fn skip_to(&mut self, from: u64, next: u64) {
        let Some(last) = next.checked_sub(1).filter(|last| *last >= from) else { return };
        if let Some(Open { header, .. }) = &mut self.open
            && let Ok(delta) = i32::try_from(last.saturating_sub(header.base_offset))
        {
            header.last_delta = header.last_delta.max(delta);
        } else {
            // An empty batch, as Kafka's compaction leaves it.
            self.begin(last, -1);
        }
    }

    /// Returns the batches.
    pub(crate) fn finish(mut self) -> Bytes {
        self.close();
        self.out.into()
    }

    #[inline]
    fn place<'a>(&self, record: &'a Record) -> Placed<'a> {
        let time = record.created_at_ms.unwrap_or(record.committed_at_ms);
        // Other protocols have no null key, and no create time.
        let has_key = !record.null_key && (record.created_at_ms.is_some() || !record.key.is_empty());
        let key = has_key.then_some(&*record.key);
        let value = (!record.null_payload).then_some(&*record.payload);
        let deltas =
            self.open.filter(|open| self.out.len() - open.start < FULL_BATCH_BYTES).and_then(|open| {
                let offset_delta =
                    i32::try_from(record.offset.get().checked_sub(open.header.base_offset)?).ok()?;
                let time_delta = time.checked_sub(open.header.base_time)?;
                (offset_delta > open.header.last_delta).then_some((offset_delta, time_delta))
            });
        let (offset_delta, time_delta) = deltas.unwrap_or_default();
        let mut header_count = 0;
        let mut size = 1 + varint::size(time_delta) + varint::size(offset_delta.into());
        for (name, value) in record.headers.iter() {
            header_count += 1;
            size += field_size(Some(names::shown(name))) + field_size(value);
        }
        size += field_size(key) + field_size(value) + varint::size(length(header_count));
        Placed {
            record,
            key,
            value,
            time,
            offset_delta,
            time_delta,
            header_count,
            size,
            begins_batch: deltas.is_none(),
        }
    }

    fn begin(&mut self, base_offset: u64, time: i64) {
        self.close();
        let header = Sent { base_offset, last_delta: 0, base_time: time, max_time: time, count: 0 };
        self.open = Some(Open { start: self.out.len(), header });
        self.out.extend_from_slice(&[0; header::SIZE]);
    }

    fn close(&mut self) {
        if let Some(open) = self.open.take()
            && let Some(batch) = self.out.get_mut(open.start..)
        {
            open.header.write(batch);
        }
    }
}

impl Placed<'_> {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        varint::write(length(self.size), out);
        out.push(0); // No attributes.
        varint::write(self.time_delta, out);
        varint::write(self.offset_delta.into(), out);
        write_field(self.key, out);
        write_field(self.value, out);
        varint::write(length(self.header_count), out);
        for (name, value) in self.record.headers.iter() {
            write_field(Some(names::shown(name)), out);
            write_field(value, out);
        }
    }
}

#[inline]
fn length(size: usize) -> i64 {
    i64::try_from(size).unwrap_or(i64::MAX)
}

#[inline]
fn field_size(field: Option<&[u8]>) -> usize {
    field.map_or(1, |bytes| varint::size(length(bytes.len())) + bytes.len())
}

#[inline]
fn write_field(field: Option<&[u8]>, out: &mut Vec<u8>) {
    varint::write(field.map_or(-1, |bytes| length(bytes.len())), out);
    out.extend_from_slice(field.unwrap_or_default());
}
