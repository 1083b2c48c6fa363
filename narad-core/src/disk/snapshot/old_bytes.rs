//! Saves the original bytes of a file that changes after a snapshot, and tracks how far the file has been read.

use std::{collections::BTreeMap, io, ops::Range};

use crate::disk::{File, FileExt};

/// The size of the pieces in which old bytes are saved. A piece of only zeros takes no memory.
const PIECE: u64 = 64 << 10;

/// The original bytes of one file, kept until the snapshot reader has read them.
#[derive(Debug, Default)]
pub(super) struct OldBytes {
    /// The read position. Everything before it has been read and released.
    read_to: u64,
    /// The saved ranges, keyed by their start. They do not overlap.
    kept: BTreeMap<u64, Kept>,
}

#[derive(Debug)]
struct Kept {
    end: u64,
    /// Empty for a range of zeros.
    bytes: Vec<u8>,
}

impl OldBytes {
    /// Saves the bytes of `file` in `range` before they are changed. Returns the memory used, in bytes.
    ///
    /// # Errors
    /// The file cannot be read, or is shorter than expected.
    pub(super) fn keep(&mut self, file: &dyn File, range: Range<u64>) -> io::Result<usize> {
        let mut taken = 0;
        for gap in self.gaps(range) {
            let mut at = gap.start;
            while at < gap.end {
                let end = gap.end.min(at + PIECE);
                let mut bytes = vec![0; index(end - at)];
                file.read_exact_at(&mut bytes, at)?;
                if bytes.iter().all(|&byte| byte == 0) {
                    bytes = Vec::new();
                }
                taken += bytes.len();
                self.insert(at, Kept { end, bytes });
                at = end;
            }
        }
        Ok(taken)
    }

    /// Fills `buf` with the next bytes of `file` as of the snapshot. Returns the memory freed, in bytes.
    ///
    /// # Errors
    /// The file cannot be read, or is shorter than expected. The next call then tries the same range.
    pub(super) fn read(&mut self, file: Option<&dyn File>, buf: &mut [u8]) -> io::Result<usize> {
        let range = self.read_to..self.read_to + buf.len() as u64;
        let gaps = self.gaps(range.clone());
        if let Some((first, last)) = gaps.first().zip(gaps.last()) {
            let wanted = index(first.start - range.start)..index(last.end - range.start);
            let part = buf.get_mut(wanted).unwrap_or_default();
            let read = file.ok_or(io::ErrorKind::NotFound)?.read_full_at(part, first.start)?;
            if first.start + (read as u64) < last.end {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        for (&start, kept) in self.overlapping(&range) {
            let (from, to) = (start.max(range.start), kept.end.min(range.end));
            let target = buf.get_mut(index(from - range.start)..index(to - range.start)).unwrap_or_default();
            match kept.bytes.get(index(from - start)..index(to - start)) {
                Some(bytes) => target.copy_from_slice(bytes),
                None => target.fill(0),
            }
        }
        Ok(self.forget_before(range.end))
    }

    /// Forgets everything before `end`, because it was read. Returns how many bytes of memory this frees.
    pub(super) fn forget_before(&mut self, end: u64) -> usize {
        self.read_to = end;
        let mut freed = 0;
        while let Some(first) = self.kept.first_entry().filter(|first| first.get().end <= end) {
            freed += first.remove().bytes.len();
        }
        freed
    }

    pub(super) fn read_to(&self) -> u64 {
        self.read_to
    }

    fn insert(&mut self, start: u64, kept: Kept) {
        // A log that grows into preallocated zeros would otherwise leave an entry for each write.
        if kept.bytes.is_empty()
            && let Some((_, before)) = self.kept.range_mut(..start).next_back()
            && before.bytes.is_empty()
            && before.end == start
        {
            before.end = kept.end;
            return;
        }
        self.kept.insert(start, kept);
    }

    fn overlapping(&self, range: &Range<u64>) -> impl Iterator<Item = (&u64, &Kept)> {
        let before = self.kept.range(..range.start).next_back().filter(|(_, kept)| kept.end > range.start);
        before.into_iter().chain(self.kept.range(range.clone()))
    }

    /// Returns the parts of `range` that were neither read nor kept.
    fn gaps(&self, range: Range<u64>) -> Vec<Range<u64>> {
        let mut at = range.start.max(self.read_to);
        let range = at..range.end.max(at);
        let mut gaps = Vec::new();
        for (&start, kept) in self.overlapping(&range) {
            if at < start {
                gaps.push(at..start);
            }
            at = kept.end;
        }
        if at < range.end {
            gaps.push(at..range.end);
        }
        gaps
    }
}

fn index(len: u64) -> usize {
    usize::try_from(len).unwrap_or(usize::MAX)
}
