//! Makes the unsynced positions and details of all partitions durable with one commit to the journal.
//!
//! They are one record of a log of their own. Each record has all that is unsynced, so only the last one counts. An open
//! of the store gives it to the files, where the higher sequence wins. Without it, messages only come again: a move
//! backwards syncs the files.

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    time::Duration,
};

use super::{TICK, TopicPositions, TrackedPosition, ahead::AheadFile, details_files::DetailsFiles};
use crate::{
    Error, Result,
    disk::with_reserve,
    format::Batch,
    identity::{Incarnation, LogIdentity, PartitionId},
    log::{Log, LogOptions},
    segment::Plain,
    store::{
        Inner, files,
        incarnation::{self, Owner},
    },
};

const NAME: &str = "consumer positions";
/// The first byte of a record.
const VERSION: u8 = 1;
/// The log is trimmed after so many records.
const TRIM_EVERY: u64 = 32;
/// A replay stops waiting once no partition has taken its entry for this long.
const STALL: Duration = Duration::from_secs(10);

pub(super) type Listed = (Arc<TopicPositions>, Arc<TrackedPosition>);

/// The log of positions, and what is known of its last record.
#[derive(Debug, Default)]
pub(super) struct Journaled {
    log: Option<Log>,
    /// The entries of the last record.
    entries: Vec<u8>,
    /// True if the last record may be another one.
    is_in_doubt: bool,
    /// True if the last record may have sequences that the files have not reached, and will use for other content.
    pub(super) is_unapplied: bool,
    /// The topics that the last record may name.
    topics: HashSet<Incarnation>,
    due: Option<Duration>,
}

impl Inner {
    /// The files in a replica need no help: their syncs do not wait.
    pub(super) fn journals_positions(&self) -> bool {
        !self.journals.is_empty() && self.runtime.disk().replica().is_none()
    }
}

impl Journaled {
    fn log(&mut self, store: &Inner) -> Result<Log> {
        if let Some(log) = &self.log {
            return Ok(log.clone());
        }
        let mut options = LogOptions::new(NAME, Arc::new(Plain));
        options.journal = store.journals.first().cloned();
        // Without its newest records, messages only come again.
        options.accepts_loss = true;
        (options.lock_dir, options.segment_bytes) = (false, 1 << 20);
        Ok(self.log.insert(Log::open(&store.runtime, &store.layout.positions(), options)?).clone())
    }

    /// Gives the last record to the files, except those of deleted incarnations. Nothing else may use them yet.
    pub(super) fn replay(
        &mut self,
        store: &Arc<Inner>,
        is_deleted: &dyn Fn(Incarnation) -> bool,
    ) -> Result<()> {
        let Some(journal) = store.journals.first() else { return Ok(()) };
        let has_dir = files::kind(&**store.runtime.disk(), &store.layout.positions())?.is_some();
        if !has_dir && !journal.has_entries(&LogIdentity::named(NAME)) {
            return Ok(());
        }
        let log = self.log(store)?;
        let Some(last) = log.high_watermark().previous() else {
            return Ok(());
        };
        let record = match log.read(last) {
            Err(Error::Removed { .. }) => return Ok(()),
            record => record?,
        };
        let mut rest = record.payload.strip_prefix(&[VERSION]).unwrap_or_default();
        let mut entries: Vec<_> = std::iter::from_fn(|| Entry::take(&mut rest)).collect();
        let has_entries = !entries.is_empty();
        entries.retain(|entry| !is_deleted(entry.id));
        apply_all(store, &entries);
        self.is_unapplied = has_entries;
        self.write(store, &[])
    }

    pub(super) fn may_name(&self, id: Incarnation) -> bool {
        self.is_unapplied || self.topics.contains(&id)
    }

    /// Commits what is unsynced, unless the last record has just that.
    pub(super) fn write(&mut self, store: &Inner, listed: &[Listed]) -> Result<()> {
        let (mut entries, mut topics) = (Vec::new(), HashSet::new());
        for (topic, tracked) in listed.iter().filter(|_| store.journals_positions()) {
            let files = tracked.files.lock();
            let ahead = files.ahead.as_ref().map(AheadFile::unsynced_slot).unwrap_or_default();
            let details = files.details.as_ref().map(DetailsFiles::unsynced_whole).unwrap_or_default();
            if (ahead.is_empty() && details.is_empty()) || tracked.memory.lock().retired {
                continue;
            }
            let (id, partition) = (tracked.incarnation, tracked.partition);
            Entry { topic: &topic.directory.name, id, partition, ahead, details }.put(&mut entries);
            topics.insert(id);
        }
        if entries == self.entries && !self.is_in_doubt && !self.is_unapplied {
            return Ok(());
        }
        let log = self.log(store)?;
        self.is_in_doubt = true;
        self.topics.extend(topics.iter().copied());
        let offset = log.commit(Batch::of(b"", &[&[VERSION][..], &entries[..]].concat()))?.start;
        (self.entries, self.topics, self.is_in_doubt, self.is_unapplied) = (entries, topics, false, false);
        if offset.since(log.oldest_offset()) >= TRIM_EVERY {
            // The next commit tries again.
            _ = log.trim(offset);
        }
        Ok(())
    }

    /// Writes once in each interval. If that fails, the files are synced in its place. Returns when to call it again.
    pub(super) fn step(
        &mut self,
        store: &Inner,
        now: Duration,
        listed: impl FnOnce() -> Vec<Listed>,
    ) -> Option<Duration> {
        if !store.journals_positions() || self.due.is_some_and(|due| due > now) {
            return self.due;
        }
        let listed = listed();
        let result = if self.due.is_some() { self.write(store, &listed) } else { Ok(()) };
        self.due = (!listed.is_empty()).then_some(now.saturating_add(store.options.consumer_commit_interval));
        let Err(error) = result else { return self.due };
        store.count_error("consumer_state");
        tracing::debug!(%error, "the journal takes no positions; their files are synced");
        for (_, tracked) in &listed {
            if let Some(due) = &mut tracked.files.lock().sync_due {
                *due = now;
            }
        }
        Some(now.saturating_add(TICK))
    }

    pub(super) fn close(&self) -> Result<()> {
        self.log.as_ref().map_or(Ok(()), Log::close)
    }
}

/// Gives each entry to its files, on the workers. Stops waiting for directories that hang, so that they stop no other topic.
fn apply_all(store: &Arc<Inner>, entries: &[Entry<'_>]) {
    let is_over = Arc::new(AtomicBool::new(false));
    let (done, progress) = mpsc::channel();
    for entry in entries {
        let mut bytes = Vec::new();
        entry.put(&mut bytes);
        let own = Arc::clone(store);
        let is_over = Arc::clone(&is_over);
        let done = done.clone();
        store.runtime.spawn(&Arc::<str>::from(entry.topic), move || {
            if let Some(entry) = Entry::take(&mut bytes.as_slice())
                && let Err(error) = with_reserve(|| entry.apply(&own, &is_over))
            {
                own.count_error("consumer_state");
                tracing::warn!(topic = entry.topic, partition = %entry.partition, %error,
                    "could not restore the newest acks; their messages come again");
            }
            // The caller may drop the store, and expect its directory to be free.
            drop(own);
            _ = done.send(());
        });
    }
    drop(done);
    let mut progress_at = store.now();
    while store.now().saturating_sub(progress_at) < STALL {
        match progress.recv_timeout(TICK) {
            Ok(()) => progress_at = store.now(),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
    is_over.store(true, Ordering::SeqCst);
    store.count_error("consumer_state");
    tracing::warn!(
        "the directories of some partitions hang; their newest acks may be lost, and those messages come again"
    );
}

/// The unsynced records of one partition, as its files have them. Either can be empty.
struct Entry<'a> {
    topic: &'a str,
    id: Incarnation,
    partition: PartitionId,
    ahead: &'a [u8],
    details: &'a [u8],
}

impl<'a> Entry<'a> {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend(self.id.get().to_be_bytes());
        out.extend(self.partition.0.to_be_bytes());
        for field in [self.topic.as_bytes(), self.ahead, self.details] {
            // None exceeds a few KiB.
            out.extend((field.len() as u16).to_be_bytes());
            out.extend_from_slice(field);
        }
    }

    fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let all: &'a [u8] = bytes;
        let (id, rest) = all.split_first_chunk::<8>()?;
        let (partition, rest) = rest.split_first_chunk::<4>()?;
        let (topic, rest) = field(rest)?;
        let (ahead, rest) = field(rest)?;
        let (details, rest) = field(rest)?;
        *bytes = rest;
        let id = Incarnation::new(u64::from_be_bytes(*id));
        let partition = PartitionId(u32::from_be_bytes(*partition));
        Some(Self { topic: std::str::from_utf8(topic).ok()?, id, partition, ahead, details })
    }

    /// Creates nothing for a topic or a partition that is gone. Does nothing once the replay `is_over`, because the files
    /// may be in use. If it ends later, their users wait for the guard.
    fn apply(&self, store: &Inner, is_over: &AtomicBool) -> Result<()> {
        let state = store.topics.get_or_create(self.topic)?;
        let _guarded = state.directory.lock_partition(self.partition);
        if is_over.load(Ordering::SeqCst) {
            return Ok(());
        }
        let (disk, topic) = (&**store.runtime.disk(), store.layout.topic(self.topic)?);
        let paths = topic.partition(self.partition);
        if incarnation::owner(disk, &topic)? != Owner::Of(self.id)
            || files::kind(disk, paths.dir())?.is_none()
        {
            return Ok(());
        }
        files::require_directory(disk, paths.dir())?;
        // Its disk may not be mounted. With a file in it, the partition would no longer count as missing.
        if files::list_if_there(disk, paths.dir())?.is_empty() {
            return Ok(());
        }
        DetailsFiles::restore(disk, &paths, self.details)?;
        AheadFile::restore(disk, &paths, self.ahead)
    }
}

/// Splits off a field that begins with its length.
fn field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first_chunk::<2>()?;
    rest.split_at_checked(usize::from(u16::from_be_bytes(*len)))
}
