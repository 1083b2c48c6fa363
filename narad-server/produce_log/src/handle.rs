//! The handle of the produce log: open, produce, close.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use narad_core::{
    Error,
    format::Offset,
    identity::Incarnation,
    internal::trace::step,
    log::{Log, LogOptions},
    runtime::Runtime,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit},
    task::JoinHandle,
    time::{Instant, timeout, timeout_at},
};
use tracing::Instrument;

use crate::{
    FailingPartition, ProduceLogError, ProduceLogOptions, Staged,
    checkpoint_task::CheckpointTask,
    lanes::{Bundles, Direct, Lanes, Requests, SlowCommit, Tried, Waiting},
    log::{
        checkpoint::CheckpointFile,
        commit_notes::{CommitNotes, NotedCommit},
        destination,
        heal::{Health, refuse},
        parked::{Found, Parked},
        retention::DoneSegments,
    },
    partitions::Partitions,
};

/// How long [`ProduceLog::sync_checkpoint`] waits for messages to reach their partitions.
const CHECKPOINT_PATIENCE: Duration = Duration::from_millis(250);

/// The produce log of a server. Clones share it. Dropping the last one stops its tasks like a crash would; use
/// [`close`](Self::close) for a clean stop.
#[derive(Debug, Clone)]
pub struct ProduceLog {
    inner: Arc<Inner>,
}

struct Inner {
    runtime: Runtime,
    produce_log: Log,
    options: Arc<ProduceLogOptions>,
    health: Arc<Health>,
    lanes: Arc<Lanes>,
    bundles: Arc<Bundles>,
    direct: Direct,
    closed: AtomicBool,
    checkpoints: Arc<CheckpointTask>,
    checkpoint_task: Mutex<Option<JoinHandle<()>>>,
}

impl std::fmt::Debug for Inner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProduceLog").field("produce_log", &self.produce_log).finish_non_exhaustive()
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.checkpoint_task.get_mut().iter().for_each(JoinHandle::abort);
        self.lanes.stop();
    }
}

impl ProduceLog {
    /// Opens the produce log in `dir`, creating it if needed, and starts to dispatch the records after the checkpoint.
    /// Must be called within a tokio runtime; the tasks run there.
    ///
    /// # Errors
    /// The reason why the produce log could not be opened. An unusable checkpoint only costs duplicates. It is an
    /// error only if it lies beyond the log's end and cannot be replaced.
    pub async fn open(
        runtime: &Runtime,
        dir: PathBuf,
        partitions: Arc<dyn Partitions>,
        options: ProduceLogOptions,
    ) -> Result<Self, Error> {
        let (name, opening, bounds) = (options.name, runtime.clone(), options.clone());
        // The lanes ask the policy too. The log counts its own calls.
        let sync = options.sync.clone().map(|sync| runtime.metrics().timed_sync(sync));
        let options = Arc::new(ProduceLogOptions { sync, ..options });
        let work = move || open_log(&opening, &dir, &bounds);
        let Opened { produce_log, retention, file, checkpoint, commit_notes, parked, mut found } =
            runtime.run_blocking(name, work).await?;
        let lost: Vec<Offset> = found.split_off(&produce_log.high_watermark()).into_keys().collect();
        if !lost.is_empty() {
            tracing::error!(
                messages = lost.len(),
                "the produce log has lost its end; the parked messages from there enter it again"
            );
            Box::pin(parked.put_back(&lost, &produce_log)).await?;
        }
        if let Some(commit_notes) = &commit_notes {
            commit_notes.check(&*partitions, runtime).await;
        }

        let (log, notes) = (produce_log.clone(), commit_notes.clone());
        let lanes =
            Lanes::new(runtime.clone(), log, partitions, Arc::clone(&options), notes, parked, checkpoint);
        lanes.count_unentered().await;
        lanes.start(found, Arc::clone(&retention));
        let checkpoints = Arc::new(CheckpointTask {
            runtime: runtime.clone(),
            produce_log: produce_log.clone(),
            lanes: Arc::clone(&lanes),
            file: Mutex::new(file),
            commit_notes,
            retention,
            disk_full: Notify::new(),
            interval: options.checkpoint_sync,
        });
        let inner = Inner {
            runtime: runtime.clone(),
            produce_log,
            options,
            health: Arc::default(),
            bundles: Bundles::new(Arc::clone(&lanes)),
            direct: Direct::new(Arc::clone(&lanes), Arc::clone(&checkpoints)),
            lanes,
            closed: AtomicBool::new(false),
            checkpoint_task: Mutex::new(Some(tokio::spawn(Arc::clone(&checkpoints).run(checkpoint)))),
            checkpoints,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Takes messages: all of them, in this order, or none. `Ok` means that they are synced to disk and survive a power
    /// loss. Each then reaches its partition at least once. Messages that arrive during one fsync share the next. A
    /// lone message, or a large request for one partition, may already be in its partition when this returns.
    ///
    /// If the future is dropped, the messages may or may not have been taken. Other producers are not affected.
    ///
    /// # Errors
    /// See [`ProduceLogError`]; none of the messages was kept.
    pub async fn produce(&self, messages: Vec<Staged>) -> Result<(), ProduceLogError> {
        let inner = &*self.inner;
        if messages.is_empty() {
            return Ok(());
        }
        let bytes = messages.iter().map(destination::stored_len).sum();
        let room = inner.room_for(&messages, bytes).await?;
        let way_now = || inner.direct.way(&messages, messages.len() == 1 && inner.is_alone(&room));
        let mut way = way_now();
        if way.awaits_copy {
            Box::pin(inner.direct.let_copy_finish()).await;
            way = way_now();
        }
        if way.tries_lone
            && let [lone] = &*messages
        {
            // In a box, its state does not add to that of each request under load.
            match Box::pin(inner.direct.commit_lone(lone)).await {
                Tried::Done => return Ok(()),
                Tried::No => {}
                Tried::Slow(slow) => {
                    // Runs to the end even if the producer disconnects, so that the message is not committed twice.
                    let both = Arc::clone(&self.inner).log_as_well(messages, bytes, room, slow);
                    return tokio::spawn(both.in_current_span())
                        .await
                        .unwrap_or(Err(ProduceLogError::Closed));
                }
            }
        }
        if way.tries_bulk && inner.may_skip() && Box::pin(inner.direct.commit_bulk(&messages, bytes)).await {
            return Ok(());
        }
        inner.log(messages, bytes, Some(room), None).await.map(drop)
    }

    /// Commits messages to their common partition, all or none, and returns the offset of the first. The others follow
    /// it without a gap. They go behind every message that was acknowledged before the call, and never to another
    /// partition.
    ///
    /// If the future is dropped, the messages may or may not have been taken.
    ///
    /// # Errors
    /// `Full` if the earlier messages are not in the partition within `produce_wait`. `Failed` if the partition fails
    /// or was deleted, or the messages are not for one partition. None of the messages was kept.
    pub async fn append(&self, messages: Vec<Staged>) -> Result<Offset, ProduceLogError> {
        append_at(self, messages, None).await
    }

    /// Returns the number of acknowledged messages that are not yet committed to their partitions.
    pub fn backlog(&self) -> u64 {
        self.inner.lanes.backlog()
    }

    /// Returns true if no acknowledged message of the topic waits for its partition. May still return false briefly
    /// after the last one arrives.
    pub fn is_clear_of(&self, id: Incarnation) -> bool {
        self.inner.lanes.is_clear_of(id)
    }

    /// Waits until the messages of the topic that were acknowledged before the call are in their partitions.
    pub async fn clear_of(&self, id: Incarnation) {
        self.inner.lanes.clear_of(Some(id), false).await;
    }

    /// Like [`clear_of`](Self::clear_of), but leaves out the partitions whose commits fail or hang.
    pub async fn clear_of_working(&self, id: Incarnation) {
        self.inner.lanes.clear_of(Some(id), true).await;
    }

    /// Makes the checkpoint durable, so that no crash repeats the messages that were acknowledged before the call.
    /// Returns false if one of them is not in its partition within 250 ms. A crash can then repeat it and all later ones.
    ///
    /// # Errors
    /// The checkpoint could not be written or synced.
    pub async fn sync_checkpoint(&self) -> Result<bool, Error> {
        let is_clear = timeout(CHECKPOINT_PATIENCE, self.inner.lanes.clear()).await.is_ok();
        self.inner.checkpoints.write(self.inner.lanes.checkpoint(), true).await.map(|()| is_clear)
    }

    /// Returns true if the next open will find no message to dispatch. Call it after [`close`](Self::close).
    ///
    /// # Errors
    /// The checkpoint could not be written or synced.
    pub async fn is_drained(&self) -> Result<bool, Error> {
        let Inner { lanes, checkpoints, produce_log, .. } = &*self.inner;
        if lanes.parked.has_releases() {
            // The next open repeats these messages, so it must repeat the later ones too.
            return Ok(false);
        }
        let checkpoint = lanes.checkpoint();
        checkpoints.sync_closed(checkpoint).await?;
        Ok(checkpoint >= produce_log.next_offset() && lanes.parked.is_empty())
    }

    /// Returns the partitions that failed at their last commit, if that was tried recently.
    pub fn failing(&self) -> Vec<FailingPartition> {
        self.inner.lanes.failing()
    }

    /// Returns why the last commit to the produce log failed, or `None` if it has worked or was reopened since.
    pub fn failure(&self) -> Option<Error> {
        self.inner.health.failure()
    }

    /// Returns how long the produce log's running commit has taken, or `None` if none runs. Use it to detect a hung
    /// disk.
    pub fn committing_for(&self) -> Option<Duration> {
        self.inner.produce_log.committing_for()
    }

    /// Stops taking messages and dispatches what it can within `deadline`. Then writes the checkpoint durably and
    /// closes the produce log. The remaining messages are parked while time is left, and dispatched after the next
    /// open. If the close fails, the error is logged; no acknowledged message is lost. A second call does nothing.
    pub async fn close(&self, deadline: Duration) {
        let inner = &*self.inner;
        let until = after(deadline);
        inner.closed.store(true, Ordering::SeqCst);
        let Some(checkpoint_task) = inner.checkpoint_task.lock().take() else { return };
        // Producers that wait for room must see the close.
        inner.lanes.announce();
        // Holding all permits means that no producer is in flight.
        if timeout_at(until, inner.lanes.pending.acquire_many(inner.options.pending_bytes)).await.is_err() {
            tracing::warn!("closing the produce log under running producers");
        }
        if timeout_at(until, inner.lanes.drained()).await.is_err() {
            tracing::warn!(left = self.backlog(), "messages are left for the next start");
        }
        if Instant::now() < until
            && let Ok(Err(error)) = timeout_at(until, Box::pin(inner.lanes.park_all())).await
        {
            tracing::error!(%error, "waiting messages cannot be parked; after a reboot, later ones can come twice");
        }
        inner.lanes.stop();
        if let Err(error) = checkpoint_task.await {
            tracing::error!(%error, "the checkpoint was not written");
        }
        if let Err(error) = inner.lanes.close_parked().await {
            tracing::error!(%error, "the log of the parked messages was not closed cleanly");
        }
        if let Err(error) = inner.produce_log.close_async().await {
            tracing::error!(%error, "the produce log was not closed cleanly");
        }
    }
}

/// Like [`ProduceLog::append`], but only if the first message gets the offset `expected`, if there is one.
///
/// # Errors
/// `Failed` with a `Conflict` if it would get another offset. Otherwise as `append`.
pub async fn append_at(
    log: &ProduceLog,
    messages: Vec<Staged>,
    expected: Option<Offset>,
) -> Result<Offset, ProduceLogError> {
    // An append takes no room: its partition may hang, and producers of others would wait for that room.
    if log.inner.closed.load(Ordering::SeqCst) {
        return Err(ProduceLogError::Closed);
    }
    log.inner.direct.append(&messages, expected).await
}

/// Like [`ProduceLog::clear_of_working`], for all topics.
pub async fn clear_of_all_working(log: &ProduceLog) {
    log.inner.lanes.clear_of(None, true).await;
}

/// Waits until the acknowledged messages of a topic are in their partitions, and no start can repeat them. Other topics
/// delay this only until their messages are parked.
///
/// # Errors
/// The checkpoint could not be written or synced.
pub async fn finish_topic(log: &ProduceLog, topic: Incarnation) -> Result<(), Error> {
    let end = log.inner.produce_log.high_watermark();
    log.clear_of(topic).await;
    log.inner.checkpoints.sync_past(end).await
}

/// Adds the acknowledged messages of one topic, or of all, that are not in their partitions to `waiting`.
pub fn count_waiting(log: &ProduceLog, topic: Option<Incarnation>, waiting: &mut Waiting) {
    log.inner.lanes.count_waiting(topic, waiting);
}

impl Inner {
    /// Commits messages to the produce log, from where they enter their lanes. Returns the first offset of their
    /// bundle. Without `room`, they have the bundle to themselves.
    async fn log(
        &self,
        messages: Vec<Staged>,
        bytes: usize,
        room: Option<OwnedSemaphorePermit>,
        noted: Option<Arc<NotedCommit>>,
    ) -> Result<Offset, ProduceLogError> {
        let (messages, batch) =
            destination::records_of(messages, bytes, &self.runtime).await.map_err(ProduceLogError::Failed)?;
        let (request, answered) = Requests::one(messages, room, noted);
        let outcome = self.bundles.commit(request, batch);
        let first = match answered.await {
            Ok(first) => Ok(first),
            Err(_) => Box::pin(outcome.first()).await,
        };
        match first {
            Ok(first) => {
                self.health.worked();
                Ok(first)
            }
            Err(error) => {
                if !matches!(
                    error,
                    Error::RecordTooLarge { .. } | Error::InvalidArgument { .. } | Error::Closed
                ) {
                    self.health.failed(&error, &self.produce_log, &self.runtime, &self.options);
                }
                if error.is_disk_full() {
                    self.checkpoints.disk_full.notify_one();
                }
                Err(refuse(error))
            }
        }
    }

    /// Commits a message to the produce log while its direct commit still runs. If the produce log refuses it, the
    /// direct commit decides. If that takes longer than `produce_wait`, the producer gets an error, though the message
    /// may still arrive. It keeps its room to the end, so that a close waits for it.
    async fn log_as_well(
        self: Arc<Self>,
        messages: Vec<Staged>,
        bytes: usize,
        _room: OwnedSemaphorePermit,
        mut slow: SlowCommit,
    ) -> Result<(), ProduceLogError> {
        match self.log(messages, bytes, None, slow.noted.take()).await {
            Ok(offset) => self.direct.attach(slow, offset),
            Err(refused) => {
                if !matches!(timeout(self.options.produce_wait, slow.commit).await, Ok(Ok(_))) {
                    return Err(refused);
                }
            }
        }
        Ok(())
    }

    /// Returns true if the producer that holds `room` is the only one, and may skip the produce log.
    fn is_alone(&self, room: &OwnedSemaphorePermit) -> bool {
        // Under load, the first test fails, and it takes no lock.
        self.lanes.pending.available_permits() + room.num_permits() >= self.options.pending_bytes as usize
            && self.may_skip()
            && self.produce_log.committing_for().is_none()
    }

    /// Returns true if messages may skip the produce log. While it fails, each request has to try it.
    fn may_skip(&self) -> bool {
        self.options.direct && self.health.failure().is_none()
    }

    /// Takes room for messages of `bytes` bytes. Waits for it at most `produce_wait`.
    async fn room_for(
        &self,
        messages: &[Staged],
        bytes: usize,
    ) -> Result<OwnedSemaphorePermit, ProduceLogError> {
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.options.pending_bytes);
        if let Ok(room) = Arc::clone(&self.lanes.pending).try_acquire_many_owned(permits)
            && self.takes(messages)?
        {
            return Ok(room);
        }
        let wait = async {
            let _step = step("backlog.wait");
            let room = Arc::clone(&self.lanes.pending).acquire_many_owned(permits).await;
            let room = room.map_err(|_| ProduceLogError::Closed)?;
            loop {
                let changed = self.lanes.changed();
                if self.takes(messages)? {
                    return Ok(room);
                }
                changed.await;
            }
        };
        Box::pin(timeout(self.options.produce_wait, wait)).await.map_err(|_| ProduceLogError::Full)?
    }

    /// Returns false while too many messages wait for their partitions.
    fn takes(&self, messages: &[Staged]) -> Result<bool, ProduceLogError> {
        if self.closed.load(Ordering::SeqCst) {
            return Err(ProduceLogError::Closed);
        }
        self.health.refusal().map_or(Ok(self.lanes.has_room_for(messages)), Err)
    }
}

/// Returns the time after `wait`, or now if that overflows.
fn after(wait: Duration) -> Instant {
    Instant::now().checked_add(wait).unwrap_or_else(Instant::now)
}

/// The files of a produce log.
struct Opened {
    produce_log: Log,
    retention: Arc<DoneSegments>,
    file: CheckpointFile,
    checkpoint: Offset,
    commit_notes: Option<Arc<CommitNotes>>,
    parked: Parked,
    found: Found,
}

/// Opens the log, and reads its checkpoint, the parked messages and the notes. Blocks.
fn open_log(runtime: &Runtime, dir: &std::path::Path, options: &ProduceLogOptions) -> Result<Opened, Error> {
    let mut log_options = LogOptions::new(options.name, Arc::new(narad_codecs::None));
    let retention = Arc::new(DoneSegments::new(options.segment_bytes, options.rolls_by_age));
    log_options.retention = Arc::<DoneSegments>::clone(&retention);
    log_options.segment_bytes = options.segment_bytes;
    log_options.prepare_segments = options.prepare_segments;
    if let Some(sync) = &options.sync {
        log_options.sync = Arc::clone(sync);
    }
    // The directory lies in that of a store, which has the lock.
    log_options.lock_dir = false;
    let produce_log = Log::open(runtime, dir, log_options)?;
    retention.measure(&**runtime.disk(), &produce_log);
    let mut file = CheckpointFile::new(Arc::clone(runtime.disk()), dir);
    let checkpoint =
        file.recover(produce_log.oldest_offset(), produce_log.high_watermark(), runtime.metrics())?;
    let (disk, end) = (Arc::clone(runtime.disk()), produce_log.high_watermark());
    let (parked, found) = Parked::open(runtime, dir, options)?;
    let commit_notes = if options.note_commits {
        let oldest = found.keys().next().map_or(checkpoint, |&parked| parked.min(checkpoint));
        let notes = CommitNotes::read(disk, dir, options.boot.as_deref(), oldest, end);
        Some(Arc::new(notes.map_err(|error| Error::io("remove", dir, error))?))
    } else {
        CommitNotes::delete(&*disk, dir).map_err(|error| Error::io("remove", dir, error))?;
        None
    };
    Ok(Opened { produce_log, retention, file, checkpoint, commit_notes, parked, found })
}
