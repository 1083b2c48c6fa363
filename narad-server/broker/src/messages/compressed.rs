//! Remembers in the records how their producer had compressed them, so that a front end can send them on in that way.
//!
//! A read can end anywhere in a batch, and compaction removes any record. So a large batch has many marks.

use narad_core::format::{Headers, Record};
use narad_queue::headers::COMPRESSED;

use crate::shard::{Compressed, PartitionRun, Staged};

/// The bytes of records between two marks of a batch.
const SPACING: usize = 8 << 10;
/// Follows the number in the last record of a batch.
const END: &str = " end";

/// Marks the records of a batch.
pub(super) fn mark(staged: &mut [Staged], compression: u8) {
    let inside = compression.to_string();
    let at_end = format!("{compression}{END}");
    let count = staged.len();
    let mut bytes = 0;
    for (number, one) in (1..).zip(staged) {
        // An empty record takes some bytes too.
        bytes += one.size() + 8;
        if bytes >= SPACING || number == count {
            let value = if number == count { &at_end } else { &inside };
            let headers = one.headers.iter().chain([(COMPRESSED, Some(value.as_bytes()))]);
            // This fails only for empty names, and these headers have none.
            one.headers = Headers::new(headers).unwrap_or_default();
            bytes = 0;
        }
    }
}

/// Leaves a compressed batch that `run` has only begun to the next read, if an earlier one ends in `run`. Its two parts
/// could each take as many bytes as the whole.
pub(super) fn leave_last_batch(run: &mut PartitionRun) {
    let ends_batch = |record: &Record| Compressed::of(record).is_some_and(|mark| mark.ends_batch);
    let Some(last) = run.records.iter().rposition(ends_batch) else { return };
    if let Some(rest @ [first, ..]) = run.records.get(last + 1..)
        && rest.iter().any(|record| Compressed::of(record).is_some())
    {
        run.next = first.offset;
        run.records.truncate(last + 1);
    }
}

impl Compressed {
    /// Returns the mark of a record, if it has one.
    #[inline]
    pub(super) fn of(record: &Record) -> Option<Self> {
        if record.headers.is_empty() {
            return None;
        }
        let value = str::from_utf8(record.headers.get(COMPRESSED)?).ok()?;
        let before_end = value.strip_suffix(END);
        let compression = before_end.unwrap_or(value).parse().ok()?;
        Some(Self { offset: record.offset, compression, ends_batch: before_end.is_some() })
    }
}
