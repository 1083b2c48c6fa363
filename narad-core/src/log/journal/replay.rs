//! Gives a log that opens the entries beyond its end, before anyone sees it. Each record keeps its offset and its time.
//!
//! The journal keeps the entries until they are flushed, so a crash or a failure here changes nothing.

use std::sync::Arc;

use super::{Member, entry::Entry};
use crate::{
    error::{Error, Result},
    format::{Batch, Offset, record_starts},
    log::{
        Inner,
        detached::{decode_detached, detached_codec},
    },
    plugin::Codec,
    sync::atomic::Ordering,
};

impl Inner {
    pub(in crate::log) fn replay(self: &Arc<Self>) -> Result<()> {
        let Some(member) = &self.member else { return Ok(()) };
        member.tail.newest_ms.store(self.writer.lock().newest_ms, Ordering::Relaxed);
        let found = member.journal.found(&self.options.identity);
        let floor = member.journal.accounts.lock().floor(&self.options.identity);
        if found.first().is_some_and(|first| first.first < self.options.begins_at) {
            self.commit_anew(member, &found, floor)?;
        } else if !found.is_empty() {
            self.take_all(member, &found, floor)?;
        }
        self.skip_to_reached()?;
        self.rest_files(&mut self.writer.lock());
        member.journal.welcome(self);
        Ok(())
    }

    /// Goes on at the high watermark that the log is known to have had, if it is shorter.
    pub(super) fn skip_to_reached(&self) -> Result<()> {
        let lost = self.high_watermark()..self.options.reached();
        if !lost.is_empty() {
            self.skip_lost(lost.end)?;
            self.skipped_at_open.store(lost.end.since(lost.start), Ordering::Relaxed);
        }
        Ok(())
    }

    /// Takes the records of `entries` from `floor` on. Files that end below it are older than a removal.
    pub(super) fn take_all(&self, member: &Member, entries: &[Entry], floor: Offset) -> Result<()> {
        if floor > self.high_watermark() {
            self.skip_lost(floor)?;
        }
        entries.iter().try_for_each(|entry| self.take(member, entry))
    }

    fn take(&self, member: &Member, entry: &Entry) -> Result<()> {
        if entry.end() <= self.high_watermark() {
            return Ok(());
        }
        let records = self.decode(entry)?;
        if entry.first > self.high_watermark() {
            self.skip_lost(entry.first)?;
        }
        let first = self.high_watermark();
        let known = first.since(entry.first) as u32;
        let stored = self.after(known, entry, records.as_bytes())?;
        let rest = Entry {
            first,
            count: entry.count - known,
            committed_at_ms: entry.committed_at_ms,
            is_encrypted: false,
            stored,
        };
        self.extend_tail(&member.tail, &rest, Offset::ZERO, self.encrypted_by(member, entry).as_ref());
        member.tail.newest_ms.store(entry.committed_at_ms, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the codec that has encrypted the records of an entry, if one has.
    fn encrypted_by(&self, member: &Member, entry: &Entry) -> Option<Arc<dyn Codec>> {
        if entry.is_encrypted {
            let codecs = self.codecs();
            return codecs.readable.get(detached_codec(&entry.stored)?).cloned();
        }
        member.tail.records.lock().inherited_for(entry)
    }

    /// Returns the records of an entry. A missing codec or key fails the open, and the entry waits.
    fn decode(&self, entry: &Entry) -> Result<Batch> {
        let mut records = Batch::new();
        if entry.is_encrypted {
            let codecs = self.codecs();
            let frame =
                decode_detached(&codecs.readable, self.options.for_codecs(), entry.count, &entry.stored);
            records.extend_stored(entry.count, frame.map_err(|why| why.error(entry.first, &self.dir))?.raw());
            records.stamp(entry.committed_at_ms);
        } else {
            records.extend_stored(entry.count, &entry.stored);
        }
        Ok(records)
    }

    /// Checks the records of an entry, and returns those after the first `known`.
    fn after<'a>(&self, known: u32, entry: &Entry, records: &'a [u8]) -> Result<&'a [u8]> {
        let corrupt = |reason| Error::Corrupt { offset: entry.first, segment: self.dir.clone(), reason };
        let starts = record_starts(records, entry.count).map_err(corrupt)?;
        let last_known = known.checked_sub(1).and_then(|last| starts.get(last as usize));
        Ok(records.get(last_known.map_or(0, |(start, len)| (start + len) as usize)..).unwrap_or_default())
    }

    /// Goes on at `next` in a new segment, and notes the offsets before it as lost.
    fn skip_lost(&self, next: Offset) -> Result<()> {
        let from = self.high_watermark();
        tracing::error!(log = %self.options.identity, %from, count = next.since(from),
            "neither the log nor its journal has these records; they are lost");
        self.runtime.metrics().error("storage", "damage");
        let mut writer = self.writer.lock();
        self.flush_with(&mut writer, Offset::MAX)?;
        writer.watermark.release(&**self.runtime.disk())?;
        if writer.active.is_none() {
            self.roll(&mut writer, from)?;
        }
        self.roll(&mut writer, next)?;
        self.high_watermark.store(next.get(), Ordering::Release);
        self.buffer.lock().discard(next, next);
        self.note_lost(from..next);
        Ok(())
    }

    /// Stores entries from before an accepted loss with new offsets, as one frame, and then voids them. If the log has
    /// records, an earlier open has stored them and died before the reset. Leaves out the records below `floor`.
    fn commit_anew(&self, member: &Member, found: &[Entry], floor: Offset) -> Result<()> {
        let is_kept = |entry: &&Entry| entry.end() > floor;
        if self.high_watermark() == self.options.begins_at && found.iter().any(|entry| is_kept(&entry)) {
            let mut batch = Batch::new();
            let mut end = floor;
            for entry in found.iter().filter(is_kept) {
                let known = end.since(entry.first).min(entry.count.into()) as u32;
                batch.extend_stored(
                    entry.count - known,
                    self.after(known, entry, self.decode(entry)?.as_bytes())?,
                );
                end = end.max(entry.end());
            }
            let former = found.iter().rev().find_map(|entry| self.encrypted_by(member, entry));
            let codec = former.map(|former| self.codec_after(former, &batch));
            let mut writer = self.writer.lock();
            let drained = self.buffer.lock().drain(&mut [batch])?;
            self.store_as(&mut writer, drained, codec.as_deref())?;
            member.tail.newest_ms.store(writer.newest_ms, Ordering::Relaxed);
        }
        member.journal.reset(&self.options.identity)
    }
}
