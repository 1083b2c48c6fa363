//! Random access to the rest of a damaged file, through a cache of a fixed size.
//!
//! A failed read is remembered, and [`Pages::finish`] returns it. So unread bytes never count as damage.

use std::{cell::RefCell, io, ops::Range, sync::Arc};

use super::window::WALK_CHUNK;
use crate::disk::{File, FileExt};

/// The unit of reading, in bytes.
const PAGE: usize = 4 << 10;
/// How many pages are kept: 16 MiB.
const SLOTS: usize = 4096;

/// The bytes of a file from some position on. Positions count from there.
pub(super) struct Pages {
    file: Arc<dyn File>,
    start: u64,
    len: usize,
    cache: RefCell<Cache>,
}

/// Page `n` is kept in slot `n % SLOTS`, so that consecutive pages are consecutive in memory.
struct Cache {
    bytes: Vec<u8>,
    /// The page in each slot.
    pages: Vec<Option<usize>>,
    failure: Option<io::Error>,
}

impl Pages {
    /// Gives access to the `len` bytes of `file` from `start` on.
    pub(super) fn new(file: Arc<dyn File>, start: u64, len: usize) -> Self {
        let kept = len.min(SLOTS * PAGE);
        let cache = Cache { bytes: vec![0; kept], pages: vec![None; kept.div_ceil(PAGE)], failure: None };
        Self { file, start, len, cache: RefCell::new(cache) }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns ranges that cover all bytes, in a size that is good for reading them in order.
    pub(super) fn chunks(&self) -> impl Iterator<Item = Range<usize>> {
        (0..self.len).step_by(WALK_CHUNK).map(|from| from..self.len.min(from + WALK_CHUNK))
    }

    /// Calls `look` with the bytes of `range`. Returns `None` if they are out of range, or after a failed read. `look`
    /// must not use these pages.
    pub(super) fn with<T>(&self, range: Range<usize>, look: impl FnOnce(&[u8]) -> T) -> Option<T> {
        let cache = &mut *self.cache.borrow_mut();
        if range.start > range.end || range.end > self.len || cache.failure.is_some() {
            return None;
        }
        let mut read = |bytes: &mut [u8], at: usize| {
            cache.failure = self.file.read_exact_at(bytes, self.start + at as u64).err();
            cache.failure.is_none().then_some(())
        };
        let base = range.start - range.start % (SLOTS * PAGE);
        if range.end - base > SLOTS * PAGE {
            // The range is not in one piece in the cache.
            let mut bytes = vec![0; range.len()];
            return read(&mut bytes, range.start).map(|()| look(&bytes));
        }
        let end = range.end.div_ceil(PAGE);
        let is_missing = |page: &usize| cache.pages.get(page % SLOTS) != Some(&Some(*page));
        if let Some(first) = (range.start / PAGE..end).find(is_missing) {
            read(cache.bytes.get_mut(first * PAGE - base..self.len.min(end * PAGE) - base)?, first * PAGE)?;
            for page in first..end {
                *cache.pages.get_mut(page % SLOTS)? = Some(page);
            }
        }
        cache.bytes.get(range.start - base..range.end - base).map(look)
    }

    /// Returns the `N` bytes at `at`, if there are that many.
    pub(super) fn array<const N: usize>(&self, at: usize) -> Option<[u8; N]> {
        self.with(at..at.checked_add(N)?, |bytes| bytes.first_chunk().copied())?
    }

    /// Returns the first read that failed. Nothing that was concluded from the bytes is valid then.
    pub(super) fn finish(self) -> io::Result<()> {
        self.cache.into_inner().failure.map_or(Ok(()), Err)
    }

    /// Gives access to a file with this content.
    #[cfg(test)]
    pub(super) fn of(bytes: &[u8]) -> Self {
        use crate::disk::{Disk, OpenMode};
        let disk = crate::testkit::SimDisk::new(1);
        disk.plant("/file", bytes);
        Self::new(disk.open("/file".as_ref(), OpenMode::Read).unwrap().into(), 0, bytes.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEPT: usize = SLOTS * PAGE;

    #[test]
    fn a_file_that_is_larger_than_the_cache_reads_the_same_in_any_order() {
        let bytes: Vec<u8> = (0..KEPT + 3 * PAGE + 5).map(|at| (at % 251) as u8).collect();
        let (pages, end) = (Pages::of(&bytes), bytes.len());

        for range in
            [7..2 * PAGE, KEPT + 9..KEPT + 20, 0..3 * PAGE, KEPT - 3..KEPT + 3, KEPT..end, 5..9, end..end]
        {
            assert_eq!(
                pages.with(range.clone(), |read| *read == bytes[range.clone()]),
                Some(true),
                "{range:?}"
            );
        }
        assert_eq!(pages.array::<2>(end - 1), None);
        pages.finish().unwrap();
    }

    #[test]
    fn a_file_that_ends_early_is_an_error() {
        let pages = Pages::new(Pages::of(b"short").file, 0, 9);

        assert_eq!(pages.array::<2>(0), None);
        assert!(pages.finish().is_err());
    }
}
