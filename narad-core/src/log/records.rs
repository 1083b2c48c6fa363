//! `Records`: reads a log in order, and skips nothing in silence.

use std::{iter::FusedIterator, sync::Arc};

use super::{Log, read::At};
use crate::{
    error::{Error, Result},
    format::{Offset, Record},
    segment::{CacheId, DecodedFrame, READ_CHUNK, ReadWindow},
    sync::atomic::Ordering,
};

/// The iterator of [`Log::records`].
#[derive(Debug)]
pub struct Records {
    log: Log,
    next: Offset,
    end: Offset,
    /// The frame of the last record, and the identity that the log's frames had before it was read.
    frame: Option<(CacheId, Arc<DecodedFrame>)>,
    window: ReadWindow,
}

impl Log {
    /// Returns the records from `from` on that are committed now. Skips what compaction has removed. Blocking.
    ///
    /// Records that cannot be read give an error. `?` stops there. A caller that goes on gets the next record after
    /// `Corrupt`, `UnknownCodec` and `Expired`. After any other error the iterator ends, because a later attempt may
    /// succeed: begin again at [`Records::offset`].
    ///
    /// ```
    /// # use narad_core::{format::Batch, log::{Log, LogOptions}, runtime::Runtime};
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let log = Log::open(&Runtime::default(), dir.path(), LogOptions::new("a", std::sync::Arc::new(narad_codecs::None)))?;
    /// # log.commit(Batch::of(b"key", b"value"))?;
    /// for record in log.records(log.oldest_offset()) {
    ///     let record = record?;
    ///     println!("{} {:?}", record.offset, record.payload);
    /// }
    /// # Ok::<(), narad_core::Error>(())
    /// ```
    pub fn records(&self, from: Offset) -> Records {
        let end = self.high_watermark();
        let window = self.0.window(from, usize::MAX, 4 * READ_CHUNK);
        Records { log: self.clone(), next: from, end, frame: None, window }
    }
}

impl Records {
    /// Returns the offset at which reading goes on.
    pub fn offset(&self) -> Offset {
        self.next
    }

    /// Reads the record at `next`. Moves on if a second attempt cannot succeed.
    fn read(&mut self) -> Result<Record> {
        let log = &self.log.0;
        let offset = self.next;
        let id = log.cache_id.get();
        let is_visible = offset.get() >= log.oldest.load(Ordering::Acquire) && !log.is_closed();
        let frame = match &self.frame {
            Some((of, frame)) if *of == id && offset < frame.end() && is_visible => frame,
            _ => {
                log.check_visible(offset)?;
                if self.frame.take().is_some_and(|(of, _)| of != id) {
                    self.window = log.window(offset, usize::MAX, 4 * READ_CHUNK);
                }
                match log.frame_at(offset..self.end, &mut self.window)? {
                    At::Frame(frame) => &self.frame.insert((id, frame)).1,
                    At::Lost(resume, error) => {
                        self.next = resume.min(self.end);
                        return Err(error);
                    }
                }
            }
        };
        self.next = offset.saturating_add(1);
        log.record(frame, offset)
    }
}

impl Iterator for Records {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.next < self.end {
            let offset = self.next;
            match self.read() {
                Err(Error::Removed { next, .. }) => self.next = next,
                // A truncate has removed the rest.
                Err(Error::NotYet { .. }) => self.end = offset,
                Err(error) => {
                    match &error {
                        Error::Expired { oldest, .. } => self.next = *oldest,
                        _ if self.next == offset => self.end = offset,
                        _ => {}
                    }
                    return Some(Err(error));
                }
                record => return Some(record),
            }
        }
        None
    }
}

impl FusedIterator for Records {}
