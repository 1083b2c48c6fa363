//! The file `times` beside the segments of a partition: its spans, in the order of their offsets. All calls block.
//!
//! Appends are not synced. Each entry has a checksum, and the spans that a power loss takes are read from the log again.

use std::{io, ops::Range};

use narad_core::{
    Error,
    disk::{Disk, File, OpenMode},
    format::Offset,
    internal::{FileExt, if_there},
    log::Log,
};

const NAME: &str = "times";
const UNFINISHED: &str = "times.tmp";
/// Four numbers and a checksum.
const ENTRY_BYTES: usize = 36;
/// The last entry of a block stands for all of them, so a search reads few entries of a large file.
const BLOCK_ENTRIES: usize = 1024;

/// Consecutive offsets.
#[derive(Debug, Clone)]
pub(super) struct Span {
    pub(super) offsets: Range<Offset>,
    /// No record is later. The latest one may have been deleted since.
    pub(super) latest_ms: i64,
}

#[derive(Debug, Clone)]
struct Entry {
    span: Span,
    /// The latest time of its block, up to this entry.
    block_ms: i64,
}

pub(super) struct SpanFile<'a> {
    disk: &'a dyn Disk,
    pub(super) log: &'a Log,
    /// `None` if there is none yet.
    file: Option<Box<dyn File>>,
    count: usize,
    last: Option<Entry>,
}

impl Entry {
    fn encode(&self, out: &mut Vec<u8>) {
        let Span { offsets, latest_ms } = &self.span;
        let numbers = [offsets.start.to_i64(), offsets.end.to_i64(), *latest_ms, self.block_ms];
        let numbers = numbers.map(i64::to_be_bytes);
        out.extend(numbers.as_flattened());
        out.extend(crc32c::crc32c(numbers.as_flattened()).to_be_bytes());
    }

    fn decode(bytes: &[u8; ENTRY_BYTES]) -> Option<Self> {
        let (numbers, checksum) = bytes.split_last_chunk()?;
        let (&[start, end, latest, block], _) = numbers.as_chunks() else { return None };
        let [start, end, latest_ms, block_ms] = [start, end, latest, block].map(i64::from_be_bytes);
        let span = Span { offsets: Offset::from_i64(start)?..Offset::from_i64(end)?, latest_ms };
        (crc32c::crc32c(numbers).to_be_bytes() == *checksum).then_some(Self { span, block_ms })
    }
}

fn position(entry: usize) -> u64 {
    entry as u64 * ENTRY_BYTES as u64
}

impl<'a> SpanFile<'a> {
    /// Opens the file of `log`. Durably cuts off a torn end, and the spans of records that the log has lost.
    pub(super) fn open(disk: &'a dyn Disk, log: &'a Log) -> Result<Self, Error> {
        let mut this = Self { disk, log, file: None, count: 0, last: None };
        this.file =
            if_there(disk.open(&log.dir().join(NAME), OpenMode::ReadWrite)).map_err(this.failed("read"))?;
        this.check_open()?;
        let Some(file) = &this.file else { return Ok(this) };
        let len = file.len().map_err(this.failed("read"))?;
        this.count = usize::try_from(len).unwrap_or(usize::MAX) / ENTRY_BYTES;
        while this.count > 0 && this.last.is_none() {
            this.last =
                this.entry(this.count - 1)?.filter(|last| last.span.offsets.end <= log.high_watermark());
            this.count -= usize::from(this.last.is_none());
        }
        if position(this.count) < len {
            file.set_len(position(this.count))
                .and_then(|()| file.sync_data())
                .map_err(this.failed("write"))?;
        }
        Ok(this)
    }

    /// Returns the offset after the last span.
    pub(super) fn end(&self) -> Option<Offset> {
        self.last.as_ref().map(|last| last.span.offsets.end)
    }

    /// Returns a span for each block. `None` if the file is damaged, or begins after the oldest record.
    pub(super) fn blocks(&self) -> Result<Option<Vec<Span>>, Error> {
        let mut start = self.log.oldest_offset();
        if self.count > 0 && self.entry(0)?.is_none_or(|first| first.span.offsets.start > start) {
            return Ok(None);
        }
        let mut blocks = Vec::new();
        for block in 0..self.count.div_ceil(BLOCK_ENTRIES) {
            let Some(last) = self.entry(self.entries_of(block).end - 1)? else { return Ok(None) };
            blocks.push(Span { offsets: start..last.span.offsets.end, latest_ms: last.block_ms });
            start = last.span.offsets.end;
        }
        Ok(Some(blocks))
    }

    /// Returns the spans of a block. `None` if it is damaged.
    pub(super) fn spans_of(&self, block: usize) -> Result<Option<Vec<Span>>, Error> {
        let bytes = self.read(self.entries_of(block))?;
        Ok(bytes.as_chunks().0.iter().map(|bytes| Some(Entry::decode(bytes)?.span)).collect())
    }

    /// Adds spans that begin at [`end`](Self::end), or at the oldest record.
    pub(super) fn append(&mut self, spans: impl Iterator<Item = Span>) -> Result<(), Error> {
        let mut bytes = Vec::new();
        let mut last = self.last.clone();
        for (index, span) in (self.count..).zip(spans) {
            let before = last.take().filter(|_| index % BLOCK_ENTRIES > 0);
            let block_ms = span.latest_ms.max(before.map_or(i64::MIN, |before| before.block_ms));
            last.insert(Entry { span, block_ms }).encode(&mut bytes);
        }
        let file = match self.file.take() {
            Some(file) => file,
            None => self.create(NAME)?,
        };
        let written = file.write_all_at(&bytes, position(self.count));
        self.file = Some(file);
        written.map_err(|(_, error)| error).map_err(self.failed("write"))?;
        let full_blocks = self.count / BLOCK_ENTRIES;
        self.count += bytes.len() / ENTRY_BYTES;
        self.last = last;
        if self.count / BLOCK_ENTRIES > full_blocks { self.drop_deleted() } else { Ok(()) }
    }

    /// Removes all spans.
    pub(super) fn clear(&mut self) -> Result<(), Error> {
        self.check_open()?;
        self.file
            .iter()
            .try_for_each(|file| file.set_len(0).and_then(|()| file.sync_data()))
            .map_err(self.failed("write"))?;
        self.count = 0;
        self.last = None;
        Ok(())
    }

    /// Drops the first half of the full blocks, if their records are deleted.
    fn drop_deleted(&mut self) -> Result<(), Error> {
        let dropped = self.count / BLOCK_ENTRIES / 2 * BLOCK_ENTRIES;
        let oldest = self.log.oldest_offset();
        if dropped == 0 || self.entry(dropped - 1)?.is_none_or(|last| last.span.offsets.end > oldest) {
            return Ok(());
        }
        let kept = self.read(dropped..self.count)?;
        let unfinished = self.log.dir().join(UNFINISHED);
        if_there(self.disk.remove_file(&unfinished)).map_err(self.failed("remove"))?;
        let file = self.create(UNFINISHED)?;
        let written = file.write_all_at(&kept, 0).map_err(|(_, error)| error);
        written.and_then(|()| file.sync_data()).map_err(self.failed("write"))?;
        self.check_open()?;
        self.disk.rename(&unfinished, &self.log.dir().join(NAME)).map_err(self.failed("rename"))?;
        self.file = Some(file);
        self.count -= dropped;
        // Otherwise a power loss could bring back the old file, without a later cut.
        self.disk.sync_dir(self.log.dir()).map_err(self.failed("fsync"))
    }

    fn entries_of(&self, block: usize) -> Range<usize> {
        block * BLOCK_ENTRIES..self.count.min((block + 1) * BLOCK_ENTRIES)
    }

    /// Returns `None` if the entry is damaged.
    fn entry(&self, index: usize) -> Result<Option<Entry>, Error> {
        Ok(self.read(index..index + 1)?.first_chunk().and_then(Entry::decode))
    }

    /// What the file lacks stays zero, which is no valid entry.
    fn read(&self, entries: Range<usize>) -> Result<Vec<u8>, Error> {
        let mut bytes = vec![0; entries.len() * ENTRY_BYTES];
        if let Some(file) = &self.file {
            file.read_full_at(&mut bytes, position(entries.start)).map_err(self.failed("read"))?;
        }
        Ok(bytes)
    }

    fn create(&self, name: &str) -> Result<Box<dyn File>, Error> {
        self.check_open()?;
        let file =
            self.disk.open(&self.log.dir().join(name), OpenMode::CreateNew).map_err(self.failed("write"))?;
        self.check_open().map(|()| file)
    }

    /// The directory of a closed log may belong to another one.
    fn check_open(&self) -> Result<(), Error> {
        if self.log.is_closed() { Err(Error::Closed) } else { Ok(()) }
    }

    fn failed(&self, op: &'static str) -> impl Fn(io::Error) -> Error + use<'a> {
        let log = self.log;
        move |error| Error::io(op, log.dir().join(NAME), error)
    }
}
