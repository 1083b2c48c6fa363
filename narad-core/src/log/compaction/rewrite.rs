//! Writes what stays of a group of segments to a new file, and reads that back.

use std::{ops::ControlFlow, path::Path};

use super::{
    pass::{Halt, Judge, Pass, Verdict},
    plan::{Group, Planned},
};
use crate::{
    error::{Error, Result},
    format::{Gap, Offset, crc32c_append, write_entry},
    log::{replace::NewFile, writer::WriteContext},
    segment::{Segment, SparseIndex, Stored, mark_sparse},
};

/// A frame gets no more records once it has this many bytes. A read of one record decodes its whole frame.
const FRAME_BYTES: usize = 64 << 10;
/// The most offsets that the header of a frame can state.
const FRAME_OFFSETS: u64 = i32::MAX as u64;
/// Bytes between two syncs. An fsync of much more would delay the commits on the same disk.
const SYNC_BYTES: usize = 4 << 20;

/// A summary of the records and gaps of a segment.
#[derive(Debug, Default, PartialEq, Eq)]
struct Digest {
    crc: u32,
    offsets: u64,
}

impl Digest {
    fn add(&mut self, offset: Offset, stored: Stored<'_>) {
        match stored {
            Stored::Record(record) => {
                self.crc = crc32c_append(crc32c_append(self.crc, &offset.get().to_be_bytes()), record);
                self.offsets += 1;
            }
            Stored::Gap(gap) => self.offsets += gap.offsets,
        }
    }
}

/// Builds frames from records and gaps in the order of their offsets.
struct Frames<'a> {
    context: WriteContext<'a>,
    file: &'a mut NewFile,
    /// Frames that are not written yet.
    encoded: Vec<u8>,
    /// The next frame: its offsets, its entries, and a gap that follows them and may still grow.
    base: Offset,
    next: Offset,
    raw: Vec<u8>,
    gap: Option<Gap>,
    is_sparse: bool,
    /// The commit time of its first record.
    first_ms: Option<i64>,
    digest: Digest,
    index: SparseIndex,
}

impl Frames<'_> {
    fn push(&mut self, offset: Offset, stored: Stored<'_>) -> Result<()> {
        self.digest.add(offset, stored);
        if offset != self.next {
            // Lost offsets stay a hole between two frames.
            self.end_frame()?;
            (self.base, self.next) = (offset, offset);
        }
        match stored {
            Stored::Record(record) => {
                if self.raw.len() + record.len() > FRAME_BYTES || self.room() == 0 {
                    self.end_frame()?;
                }
                self.end_gap();
                write_entry(record, &mut self.raw);
                self.first_ms = self.first_ms.or_else(|| stored.committed_at_ms());
                self.next = self.next.saturating_add(1);
            }
            Stored::Gap(Gap { mut offsets, committed_at_ms }) => {
                while offsets > 0 {
                    if self.room() == 0 || self.raw.len() > FRAME_BYTES {
                        self.end_frame()?;
                    }
                    let taken = offsets.min(self.room());
                    self.gap.get_or_insert(Gap { offsets: 0, committed_at_ms }).offsets += taken;
                    self.next = self.next.saturating_add(taken);
                    offsets -= taken;
                }
            }
        }
        Ok(())
    }

    /// Returns how many more offsets the next frame can cover.
    fn room(&self) -> u64 {
        FRAME_OFFSETS - self.next.since(self.base)
    }

    fn end_gap(&mut self) {
        if let Some(gap) = self.gap.take() {
            gap.write(&mut self.raw);
            self.is_sparse = true;
        }
    }

    fn end_frame(&mut self) -> Result<()> {
        self.end_gap();
        if self.raw.is_empty() {
            return Ok(());
        }
        let start = self.encoded.len();
        let count = u32::try_from(self.next.since(self.base)).unwrap_or(u32::MAX);
        let mut header = self.context.encode(self.base, count, &self.raw, &mut self.encoded)?;
        if std::mem::take(&mut self.is_sparse) {
            header = mark_sparse(header, self.encoded.get_mut(start..).unwrap_or_default());
        }
        self.index.note_written(&header, self.file.len + start as u64, self.first_ms.take());
        self.raw.clear();
        self.base = self.next;
        if self.encoded.len() >= SYNC_BYTES { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> Result<()> {
        self.file.append(&self.encoded)?;
        self.encoded.clear();
        self.file.sync()
    }
}

impl Pass<'_> {
    /// Writes what stays of `group` to `file`, syncs it and checks it. `path` is the name that it will get. Returns the
    /// members that have damaged bytes, and the index of the file.
    pub(super) fn rewrite<'g>(
        &self,
        group: &'g Group,
        judge: &Judge<'_>,
        (file, path): (&mut NewFile, &Path),
    ) -> Result<(Vec<&'g Planned>, SparseIndex), Halt> {
        let mut frames = Frames {
            context: self.log.write_context(&self.codecs),
            file,
            encoded: Vec::new(),
            base: Offset::ZERO,
            next: Offset::ZERO,
            raw: Vec::new(),
            gap: None,
            is_sparse: false,
            first_ms: None,
            digest: Digest::default(),
            index: SparseIndex::new(group.offsets().start),
        };
        let mut damaged = Vec::new();
        for member in &group.members {
            let segment = &member.segment;
            if let Some(committed_at_ms) = member.only_gap_ms {
                let offsets = segment.end().since(segment.base());
                frames.push(segment.base(), Stored::Gap(Gap { offsets, committed_at_ms }))?;
                continue;
            }
            let flaws = self.read(segment, segment.base(), |offset, mut stored| {
                if let Stored::Record(record) = stored
                    && judge.verdict(offset, record)? == Verdict::Goes
                {
                    let committed_at_ms = stored.committed_at_ms().unwrap_or(member.info.first_write_ms);
                    stored = Stored::Gap(Gap { offsets: 1, committed_at_ms });
                }
                frames.push(offset, stored)?;
                Ok(ControlFlow::Continue(()))
            })?;
            damaged.extend(flaws.has_damaged_bytes.then_some(member));
        }
        frames.end_frame()?;
        frames.write()?;
        let Frames { digest: written, index, .. } = frames;
        self.read_back(group.segment_at(path, file.len), &file.path, &written)?;
        Ok((damaged, index))
    }

    /// Decodes the file at `unfinished`, which will be `segment`, and compares it with what was `written`.
    fn read_back(&self, segment: Segment, unfinished: &Path, written: &Digest) -> Result<(), Halt> {
        let mut found = Digest::default();
        self.read_file((&segment, unfinished), segment.base(), |offset, stored| {
            found.add(offset, stored);
            Ok(ControlFlow::Continue(()))
        })?;
        if found == *written {
            return Ok(());
        }
        let reason = "what was read back is not what was written";
        Err(Error::Corrupt { offset: segment.base(), segment: unfinished.to_owned(), reason }.into())
    }
}
