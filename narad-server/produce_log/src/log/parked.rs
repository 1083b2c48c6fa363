//! The log in the folder `parked`. It holds copies of the messages whose partition is stuck, so that the checkpoint can
//! pass them. A message keeps its offset in the produce log as its name.
//!
//! | record | key field | payload field |
//! | --- | --- | --- |
//! | a copy | the message's offset, 8 bytes big-endian, then its key field in the produce log | as in the produce log |
//! | a release | empty | the offsets of messages that no longer wait, 8 bytes big-endian each |
//!
//! The last record about an offset counts. A copy is durable before the checkpoint passes its message. A lost release
//! costs a duplicate, never a message. The folder is created for the first copy.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use narad_core::{
    Error,
    format::{Batch, Offset, Record, RecordParts},
    internal::if_there,
    log::{Log, LogOptions},
    runtime::Runtime,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    destination::{self, Route},
    retention::{DoneSegments, SMALL_SEGMENT, is_old, sweep_below},
};
use crate::ProduceLogOptions;

const FOLDER: &str = "parked";
const OFFSET_LEN: usize = 8;
/// Most offsets in one release, and most records of one read.
const AT_ONCE: usize = 4096;
/// So many of the largest messages fit into one commit.
const PUT_BACK_AT_ONCE: usize = 16;
/// More than a record takes on disk besides its content.
const OVERHEAD: u64 = 64;

/// Where the copy of a message is.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Spot {
    at: Offset,
    bytes: u64,
}

impl Spot {
    fn of(record: &Record, at: Offset) -> Self {
        Self { at, bytes: record.parts().size() as u64 + OVERHEAD }
    }
}

/// The messages that an earlier process has parked: the partition of each, and true if its producer chose that.
pub(crate) type Found = BTreeMap<Offset, (Route, bool)>;

/// The parked messages of a produce log. One task at a time may write.
#[derive(Debug)]
pub(crate) struct Parked {
    runtime: Runtime,
    dir: PathBuf,
    name: String,
    segment_bytes: u64,
    log: OnceLock<Log>,
    index: Mutex<Index>,
    /// The number of `copies`. While it is 0, a commit of a lane takes no lock here.
    count: AtomicU64,
    /// Tells that a release is to be written.
    pub(crate) released: Notify,
}

#[derive(Debug, Default)]
struct Index {
    copies: BTreeMap<Offset, Spot>,
    /// The messages whose release is not written yet.
    done: Vec<Offset>,
    /// True if the copies of a partition may be out of their order, because only the first ones were copied again.
    is_mixed: bool,
}

impl Parked {
    /// Reads the parked messages of the produce log in `dir`. Blocks.
    pub(crate) fn open(
        runtime: &Runtime,
        dir: &Path,
        options: &ProduceLogOptions,
    ) -> Result<(Self, Found), Error> {
        let parked = Self {
            runtime: runtime.clone(),
            dir: dir.join(FOLDER),
            name: format!("{}-{FOLDER}", options.name),
            segment_bytes: options.segment_bytes.min(SMALL_SEGMENT),
            log: OnceLock::new(),
            index: Mutex::default(),
            count: AtomicU64::new(0),
            released: Notify::new(),
        };
        let folder = if_there(runtime.disk().metadata(&parked.dir));
        if folder.map_err(|error| Error::io("stat", &parked.dir, error))?.is_none() {
            return Ok((parked, Found::new()));
        }
        let log = Log::open(runtime, &parked.dir, parked.log_options())?;
        let found = parked.read_all(parked.log.get_or_init(|| log))?;
        Ok((parked, found))
    }

    fn log_options(&self) -> LogOptions {
        let mut options = LogOptions::new(&self.name, Arc::new(narad_codecs::None));
        options.retention = Arc::new(DoneSegments::eager());
        options.segment_bytes = self.segment_bytes;
        options.prepare_segments = false;
        options.lock_dir = false;
        options
    }

    fn read_all(&self, log: &Log) -> Result<Found, Error> {
        let (mut found, mut routes, mut index) = (Found::new(), HashSet::<Route>::new(), self.index.lock());
        let mut next = log.oldest_offset();
        while next < log.high_watermark() {
            let read = log.salvage(next, AT_ONCE, SMALL_SEGMENT as usize)?;
            if !read.unreadable.is_empty() {
                tracing::error!(dir = %self.dir.display(), damaged = ?read.unreadable, "parked messages cannot be read and are lost");
            }
            next = read.next.max(next.saturating_add(1));
            for record in read.records {
                let at = record.offset;
                if record.key.is_empty() {
                    for offset in record.payload.chunks_exact(OFFSET_LEN).filter_map(offset_in) {
                        found.remove(&offset);
                        index.copies.remove(&offset);
                    }
                } else if let Some(message) = original(record)
                    && let Some(address) = destination::decode(&message.key)
                {
                    // The messages of a partition share one copy of its name.
                    let route = routes.get(&address.route).cloned().unwrap_or(address.route);
                    routes.insert(route.clone());
                    found.insert(message.offset, (route, address.pinned));
                    index.copies.insert(message.offset, Spot::of(&message, at));
                }
            }
        }
        let mut last_at = HashMap::new();
        index.is_mixed = (found.values().zip(index.copies.values()))
            .any(|((route, _), spot)| last_at.insert(route, spot.at) > Some(spot.at));
        self.count.store(index.copies.len() as u64, Ordering::Release);
        Ok(found)
    }

    /// Returns the number of parked messages.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    /// Returns true if the next open will find no message here.
    pub(crate) fn is_empty(&self) -> bool {
        self.count() == 0 && !self.has_releases()
    }

    /// Returns true if the log has records that are of no use: releases, and the copies of messages that no longer wait.
    pub(crate) fn has_waste(&self) -> bool {
        self.log.get().is_some_and(|log| log.high_watermark().since(log.oldest_offset()) > self.count())
    }

    /// Returns true if a release is not written yet.
    pub(crate) fn has_releases(&self) -> bool {
        !self.index.lock().done.is_empty()
    }

    /// Returns the log and the offset of a message's copy, if it is parked. [`original`] decodes that record.
    pub(crate) fn locate(&self, offset: Offset) -> Option<(&Log, Offset)> {
        let log = self.log.get().filter(|_| self.count() > 0)?;
        Some((log, self.index.lock().copies.get(&offset)?.at))
    }

    /// Returns the first parked messages from the offset `from` on.
    pub(crate) fn next_from(&self, from: Offset, most: usize) -> Vec<Offset> {
        self.index.lock().copies.range(from..).take(most).map(|(&offset, _)| offset).collect()
    }

    /// Notes that copying all messages again has begun, or has reached the end.
    pub(crate) fn set_mixed(&self, is_mixed: bool) {
        self.index.lock().is_mixed = is_mixed;
    }

    /// Notes that these messages no longer wait. Ignores those that are not parked.
    pub(crate) fn release(&self, offsets: &[Offset]) {
        if self.count() == 0 {
            return;
        }
        let Index { copies, done, .. } = &mut *self.index.lock();
        done.extend(offsets.iter().filter(|&offset| copies.remove(offset).is_some()));
        self.count.store(copies.len() as u64, Ordering::Release);
        if !done.is_empty() {
            self.released.notify_one();
        }
    }

    /// Commits copies of records of the produce log. They are used once [`adopt`](Self::adopt) gets the result.
    pub(crate) async fn copy(&self, messages: &[Record]) -> Result<Vec<(Offset, Spot)>, Error> {
        if messages.is_empty() {
            return Ok(Vec::new());
        }
        let mut batch = Batch::default();
        for message in messages {
            let key = [&message.offset.to_i64().to_be_bytes()[..], &message.key].concat();
            batch.push_parts(RecordParts { key: Some(&key), ..message.parts() });
        }
        let first = self.commit(batch).await?;
        let spot = |(one, n): (&Record, u64)| (one.offset, Spot::of(one, first.saturating_add(n)));
        Ok(messages.iter().zip(0..).map(spot).collect())
    }

    /// Uses new copies. It releases those whose message is neither parked already nor one that `waits`.
    pub(crate) fn adopt(&self, new: Vec<(Offset, Spot)>, waits: impl Fn(Offset) -> bool) {
        let Index { copies, done, .. } = &mut *self.index.lock();
        for (offset, spot) in new {
            if copies.contains_key(&offset) || waits(offset) {
                copies.insert(offset, spot);
            } else {
                done.push(offset);
            }
        }
        self.count.store(copies.len() as u64, Ordering::Release);
    }

    /// Commits the messages again that the produce log has `lost` with its end. Call it before any sweep.
    pub(crate) async fn put_back(&self, lost: &[Offset], produce_log: &Log) -> Result<(), Error> {
        let copies: Vec<_> = lost.iter().filter_map(|&offset| self.locate(offset)).collect();
        // Other messages will get their offsets, so the copies must lose those names first.
        self.release(lost);
        self.write_releases().await?;
        for copies in copies.chunks(PUT_BACK_AT_ONCE) {
            let mut batch = Batch::default();
            for &(log, at) in copies {
                if let Some(message) = original(log.read_async(at).await?) {
                    batch.push_parts(message.parts());
                }
            }
            produce_log.commit_async(batch).await?;
        }
        Ok(())
    }

    /// Makes the releases durable.
    pub(crate) async fn write_releases(&self) -> Result<(), Error> {
        let done = self.index.lock().done.clone();
        for offsets in done.chunks(AT_ONCE) {
            let bytes: Vec<u8> = offsets.iter().flat_map(|offset| offset.to_i64().to_be_bytes()).collect();
            let mut batch = Batch::default();
            batch.push(b"", &bytes);
            self.commit(batch).await?;
            self.index.lock().done.drain(..offsets.len());
        }
        Ok(())
    }

    /// Deletes the segments before the first copy in use. If most of what stays is still of no use, or some of it is and
    /// has become old, returns true: new copies of the parked messages would free it.
    pub(crate) async fn sweep(&self) -> bool {
        let Some(log) = self.log.get() else { return false };
        let (needed, used) = {
            let index = self.index.lock();
            if index.is_mixed && !index.done.is_empty() {
                // A start would repeat the copies that stay, and not the later messages whose copies went.
                return false;
            }
            let spots = index.copies.values();
            spots.fold((log.high_watermark(), 0), |(first, sum), spot| (first.min(spot.at), sum + spot.bytes))
        };
        let sweeping = log.clone();
        let sweep = move || {
            sweep_below(&sweeping, needed);
            sweeping.segments().first().copied()
        };
        let oldest = self.runtime.run_blocking(&self.name, sweep).await;
        let is_overdue =
            self.has_waste() && oldest.is_some_and(|one| is_old(&one, self.runtime.clock().unix_ms()));
        is_overdue || log.stats().bytes > 2 * (used + self.segment_bytes)
    }

    pub(crate) async fn close(&self) -> Result<(), Error> {
        let Some(log) = self.log.get() else { return Ok(()) };
        let written = self.write_releases().await;
        written.and(log.close_async().await)
    }

    /// Returns the offset of the batch's first record.
    async fn commit(&self, batch: Batch) -> Result<Offset, Error> {
        let log = match self.log.get() {
            Some(log) => log,
            None => {
                let log = Log::open_async(&self.runtime, &self.dir, self.log_options()).await?;
                self.log.get_or_init(|| log)
            }
        };
        if log.is_poisoned() {
            let log = log.clone();
            self.runtime.run_blocking(&self.name, move || log.reopen()).await?;
        }
        Ok(log.commit_async(batch).await?.start)
    }
}

/// Turns a copy back into the record of the produce log.
pub(crate) fn original(mut copy: Record) -> Option<Record> {
    copy.offset = offset_in(&copy.key)?;
    copy.key = copy.key.slice(OFFSET_LEN..);
    Some(copy)
}

fn offset_in(bytes: &[u8]) -> Option<Offset> {
    Offset::from_i64(i64::from_be_bytes(*bytes.first_chunk()?))
}
