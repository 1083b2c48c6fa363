//! Reads ahead in a file that has no local copy, so that small reads do not cost a request each.

use std::ops::Range;

use bytes::Bytes;

use super::piece::Span;

/// The minimum and maximum size of a fetch.
const MIN_FETCH: u64 = 64 << 10;
const MAX_FETCH: u64 = 4 << 20;

/// The last part of a file that was fetched.
#[derive(Debug, Default)]
pub(super) struct Window(pub(super) Span);

impl Window {
    /// Returns the first bytes of `wanted`, if the window has any.
    pub(super) fn get(&self, wanted: &Range<u64>) -> Option<Bytes> {
        self.0.get(&(wanted.start..wanted.end.min(self.0.end()))).filter(|bytes| !bytes.is_empty())
    }

    /// Returns what to fetch for `wanted` in a file of `len` bytes. A sequential reader gets four times as much each time.
    pub(super) fn next(&self, wanted: &Range<u64>, len: u64) -> Range<u64> {
        let ahead = if wanted.start == self.0.end() { self.0.bytes.len() as u64 * 4 } else { 0 };
        wanted.start
            ..len.min(wanted.start + (wanted.end - wanted.start).max(ahead).clamp(MIN_FETCH, MAX_FETCH))
    }
}

/// Returns the bytes of a file of `len` bytes that a read at `offset` into `buf` gets.
pub(super) fn wanted(buf: &[u8], offset: u64, len: u64) -> Range<u64> {
    offset..offset.saturating_add(buf.len() as u64).min(len).max(offset)
}

/// Copies `bytes` to the beginning of `buf`, and returns their number.
pub(super) fn fill(buf: &mut [u8], mut bytes: &[u8]) -> std::io::Result<usize> {
    std::io::Read::read(&mut bytes, buf)
}
