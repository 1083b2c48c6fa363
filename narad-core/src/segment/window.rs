//! A reused buffer over a file, so that one read serves many small frames.

use std::{io, sync::Arc};

use bytes::{Bytes, BytesMut};

use crate::{
    disk::{File, FileExt},
    format::{HEADER_LEN, Offset},
};

/// Bytes read ahead by a walk.
pub(crate) const WALK_CHUNK: usize = 256 << 10;
/// Bytes read ahead when reading a single record.
pub(crate) const READ_CHUNK: usize = 16 << 10;
/// Larger frames are read separately, once their header is known.
const LARGEST_CHUNK: usize = 4 << 20;

/// A view of a file that keeps the bytes it read last.
#[derive(Debug)]
pub(crate) struct Window {
    file: Arc<dyn File>,
    start: u64,
    buf: Vec<u8>,
    chunk: usize,
    /// The position at which reading stops, because later bytes may still change.
    limit: u64,
}

impl Window {
    /// Creates a window over the first `limit` bytes that reads at least `chunk` bytes at a time.
    pub(crate) fn new(file: Arc<dyn File>, limit: u64, chunk: usize) -> Self {
        Self { file, start: 0, buf: Vec::new(), chunk, limit }
    }

    /// The file.
    pub(super) fn file(&self) -> &Arc<dyn File> {
        &self.file
    }

    /// Returns the `len` bytes at `pos`, or fewer if the file or the view ends.
    #[inline]
    pub(crate) fn get(&mut self, pos: u64, len: usize) -> io::Result<&[u8]> {
        let left = usize::try_from(self.limit.saturating_sub(pos)).unwrap_or(usize::MAX);
        let len = len.min(left);
        if !self.holds(pos, len) {
            self.fill(pos, len.max(self.chunk).min(left))?;
        }
        let from = usize::try_from(pos - self.start).unwrap_or(usize::MAX).min(self.buf.len());
        let to = from.saturating_add(len).min(self.buf.len());
        Ok(self.buf.get(from..to).unwrap_or_default())
    }

    /// Returns some bytes at `pos`, at most `most`. Uses buffered bytes if there are any, and reads otherwise. Empty at
    /// the end of the file or the view.
    #[inline]
    pub(super) fn some(&mut self, pos: u64, most: usize) -> io::Result<&[u8]> {
        let end = self.start + self.buf.len() as u64;
        let here = if pos >= self.start { end.saturating_sub(pos) } else { 0 };
        let len = match usize::try_from(here) {
            Ok(0) | Err(_) => self.chunk,
            Ok(here) => here,
        };
        self.get(pos, len.min(most))
    }

    #[cold]
    fn fill(&mut self, pos: u64, len: usize) -> io::Result<()> {
        self.buf.resize(len, 0);
        let filled = self.file.read_full_at(&mut self.buf, pos)?;
        self.buf.truncate(filled);
        self.start = pos;
        Ok(())
    }

    fn holds(&self, pos: u64, len: usize) -> bool {
        let end = self.start + self.buf.len() as u64;
        pos >= self.start && pos.checked_add(len as u64).is_some_and(|wanted| wanted <= end)
    }
}

/// Limits on which frames a read may join.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Joining {
    /// Joining stops once the frames hold this many records.
    pub(crate) records: usize,
    /// Frames that reach past this offset are not joined, because they may still be cut from the file.
    pub(crate) below: Offset,
}

/// A read-ahead buffer for consecutive reads, so that small frames are not read from the file one by one. The returned
/// bytes share its memory.
#[derive(Debug)]
pub(crate) struct ReadWindow {
    file: Option<Arc<dyn File>>,
    start: u64,
    bytes: Bytes,
    chunk: usize,
    /// Set if later frames may be read together with the requested one.
    pub(super) joining: Option<Joining>,
}

impl ReadWindow {
    /// Creates a window that reads at least `chunk` bytes at a time.
    pub(crate) fn new(chunk: usize) -> Self {
        Self { file: None, start: 0, bytes: Bytes::new(), chunk, joining: None }
    }

    /// Creates a window for a consumer that reads sequentially: later frames are read together with the first one.
    pub(crate) fn onwards(chunk: usize, joining: Joining) -> Self {
        Self { joining: Some(joining), ..Self::new(chunk) }
    }

    /// Reads from `file` from now on, and drops buffered bytes of another file.
    pub(super) fn turn_to(&mut self, file: &Arc<dyn File>) {
        if self.file.as_ref().is_none_or(|same| !Arc::ptr_eq(same, file)) {
            self.bytes = Bytes::new();
            self.file = Some(Arc::clone(file));
        }
    }

    /// Sets the expected frame length, so that one read covers a frame and the next header.
    pub(super) fn expect(&mut self, frame_len: usize) {
        let wanted = frame_len.saturating_add(HEADER_LEN);
        if wanted <= LARGEST_CHUNK {
            self.chunk = self.chunk.max(wanted);
        }
    }

    /// Returns how much memory the bytes returned last keep allocated.
    pub(super) fn held(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the `len` bytes at `pos`, if all of them are buffered.
    pub(super) fn here(&self, pos: u64, len: usize) -> Option<Bytes> {
        let from = usize::try_from(pos.checked_sub(self.start)?).ok()?;
        let range = from..from.checked_add(len)?;
        (range.end <= self.bytes.len()).then(|| self.bytes.slice(range))
    }

    /// Returns the `len` bytes at `pos`, or fewer at the end of the file or at `limit`. Nothing from `limit` on is
    /// read, because it may still change.
    pub(super) fn get(&mut self, limit: u64, pos: u64, len: usize) -> io::Result<Bytes> {
        let left = usize::try_from(limit.saturating_sub(pos)).unwrap_or(usize::MAX);
        let len = len.min(left);
        if let Some(bytes) = self.here(pos, len) {
            return Ok(bytes);
        }
        let Some(file) = &self.file else { return Ok(Bytes::new()) };
        let wanted = len.max(self.chunk).min(left);
        // Reuse the buffer unless a reader still shares it.
        let mut buf = match std::mem::take(&mut self.bytes).try_into_mut() {
            Ok(buf) => buf,
            Err(_) => BytesMut::zeroed(wanted),
        };
        buf.resize(wanted, 0);
        let filled = file.read_full_at(&mut buf, pos)?;
        buf.truncate(filled);
        (self.start, self.bytes) = (pos, buf.freeze());
        Ok(self.bytes.slice(..len.min(filled)))
    }
}
