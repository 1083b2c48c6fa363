//! The handle of the produce log: open, produce, close.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use narad_core::{
    Error,
    format::{Batch, Headers, Offset, RecordParts},
    identity::Incarnation,
    log::{CommitObserver, Log, LogOptions},
    runtime::Runtime,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, watch},
    task::JoinHandle,
    time::{Instant, timeout, timeout_at},
};

use crate::{
    FailingPartition, ProduceLogError, ProduceLogOptions, Staged,
    backlog::Backlog,
    bulk::Bulk,
    checkpoint_task::CheckpointTask,
    dispatcher::Dispatcher,
    encryption,
    job::Context,
    lanes::direct::{Direct, Handover, Tried},
    log::checkpoint::CheckpointFile,
    log::commit_notes::CommitNotes,
    log::destination,
    log::heal::{Health, refuse},
    log::retention::DoneSegments,
    partitions::Partitions,
    spans,
    trace_contexts::TraceContexts,
    unfinished::Unfinished,
};

/// One bulk commit may run for every four commits of the dispatcher, in addition to them. Together, they leave half of
/// a topic's share of the workers free.
const BULK_SHARE: usize = 4;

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
    backlog: Arc<Backlog>,
    trace_contexts: Arc<TraceContexts>,
    partitions: Arc<dyn Partitions>,
    direct: Arc<Direct>,
    bulk: Bulk,
    unfinished: Unfinished,
    /// One permit for each byte that may wait for an fsync.
    pending: Semaphore,
    closed: AtomicBool,
    drain: watch::Sender<bool>,
    tasks: Mutex<Option<Tasks>>,
}

impl std::fmt::Debug for Inner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProduceLog").field("produce_log", &self.produce_log).finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct Tasks {
    dispatcher: JoinHandle<()>,
    checkpoint_task: JoinHandle<()>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Some(tasks) = self.tasks.get_mut() {
            tasks.dispatcher.abort();
            tasks.checkpoint_task.abort();
        }
    }
}

impl ProduceLog {
    /// Opens the produce log in `dir`, creating it if needed, and starts to dispatch the records after the checkpoint.
    /// Must be called within a tokio runtime; the tasks run there.
    ///
    /// # Errors
    /// The reason why the produce log could not be opened. An unusable checkpoint is no error: it only costs
    /// duplicates.
    pub async fn open(
        runtime: &Runtime,
        dir: PathBuf,
        partitions: Arc<dyn Partitions>,
        options: ProduceLogOptions,
    ) -> Result<Self, Error> {
        let options = Arc::new(options);
        let (name, opening, bounds) = (options.name, runtime.clone(), Arc::clone(&options));
        let work = move || open_log(&opening, &dir, &bounds);
        let Opened { produce_log, file, checkpoint, commit_notes } = runtime.run_blocking(name, work).await?;
        if let Some(commit_notes) = &commit_notes {
            commit_notes.check(&*partitions, runtime).await;
        }

        let (advanced, advancing) = watch::channel(checkpoint);
        let (drain, draining) = watch::channel(false);
        let (backlog, trace_contexts) = (Arc::new(Backlog::default()), Arc::<TraceContexts>::default());
        backlog.set(checkpoint, 0, checkpoint);
        let checkpoint_task = CheckpointTask {
            runtime: runtime.clone(),
            produce_log: produce_log.clone(),
            backlog: Arc::clone(&backlog),
            file: Arc::new(Mutex::new(file)),
            commit_notes: commit_notes.clone(),
            interval: options.checkpoint_sync,
        };
        let direct =
            Arc::new(Direct::new(options.direct_patience, options.direct_rest, commit_notes.clone()));
        let context = Context {
            produce_log: produce_log.clone(),
            partitions: Arc::clone(&partitions),
            options: Arc::clone(&options),
            trace_contexts: Arc::clone(&trace_contexts),
            commit_notes,
        };
        let dispatcher = Dispatcher::new(context, Arc::clone(&backlog), Arc::clone(&direct), advanced);
        let tasks = Tasks {
            dispatcher: tokio::spawn(dispatcher.run(draining)),
            checkpoint_task: tokio::spawn(checkpoint_task.run(advancing)),
        };
        let inner = Inner {
            runtime: runtime.clone(),
            bulk: Bulk::new((options.parallel_commits / BULK_SHARE).max(1)),
            unfinished: Unfinished::new(produce_log.high_watermark()),
            produce_log,
            pending: Semaphore::new(options.pending_bytes as usize),
            options,
            health: Arc::default(),
            backlog,
            trace_contexts,
            partitions,
            direct,
            closed: AtomicBool::new(false),
            drain,
            tasks: Mutex::new(Some(tasks)),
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
        let bytes: usize = messages.iter().map(destination::stored_len).sum();
        let wait_until = Instant::now().checked_add(inner.options.produce_wait).unwrap_or_else(Instant::now);
        let room =
            timeout_at(wait_until, inner.room_for(bytes)).await.map_err(|_| ProduceLogError::Full)??;
        let is_idle = || inner.is_idle_but_for(room.num_permits());
        match inner.direct.try_commit(&messages, &*inner.partitions, is_idle).await {
            Tried::Done => return Ok(()),
            Tried::No => {}
            Tried::Slow(handover) => {
                let inner = Arc::clone(&self.inner);
                let (messages, batch) = encode(messages, bytes).await?;
                handover.begin();
                // Runs to the end even if the producer disconnects, because the dispatcher waits for it.
                let handed =
                    tokio::spawn(async move { inner.take_as_well(&messages, batch, handover).await });
                return handed.await.unwrap_or(Err(ProduceLogError::Closed));
            }
        }
        let is_clear = |one: &Staged| inner.is_clear_for(one);
        if inner.bulk.try_commit(&messages, &*inner.partitions, is_clear).await {
            return Ok(());
        }
        let (mut messages, batch) = encode(messages, bytes).await?;
        for message in &mut messages {
            // While the batch waits, only the messages' destinations are needed.
            (message.key, message.payload) = (Bytes::new(), Bytes::new());
            message.headers = Headers::default();
        }
        inner.commit(&messages, batch, None).await.map(drop)
    }

    /// Returns the number of acknowledged messages that are not yet committed to their partitions.
    pub fn backlog(&self) -> u64 {
        self.inner.backlog.len(self.inner.produce_log.high_watermark())
    }

    /// Returns true if no acknowledged message of the topic waits for its partition. May still return false briefly
    /// after the last one arrives.
    pub fn is_clear_of(&self, id: Incarnation) -> bool {
        self.inner.unfinished.is_clear_of(id, self.inner.backlog.done())
    }

    /// Returns the partitions that failed at their last commit, if that was tried recently.
    pub fn failing(&self) -> Vec<FailingPartition> {
        self.inner.backlog.failing()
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
    /// closes the produce log. The remaining messages are dispatched after the next open. If the close fails, the error
    /// is logged; no acknowledged message is lost. A second call does nothing.
    pub async fn close(&self, deadline: Duration) {
        let inner = &*self.inner;
        let until = Instant::now().checked_add(deadline).unwrap_or_else(Instant::now);
        inner.closed.store(true, Ordering::SeqCst);
        let Some(mut tasks) = inner.tasks.lock().take() else { return };
        // Wake producers that wait for room, so that they see the close.
        inner.backlog.fewer.notify_waiters();
        // Holding all permits means that no producer is in flight.
        if timeout_at(until, inner.pending.acquire_many(inner.options.pending_bytes)).await.is_err() {
            tracing::warn!("closing the produce log under running producers");
        }
        inner.drain.send_replace(true);
        if timeout_at(until, &mut tasks.dispatcher).await.is_err() {
            tracing::warn!(left = self.backlog(), "messages are left for the next start");
            tasks.dispatcher.abort();
            // When the dispatcher ends, it drops the checkpoint's sender. The checkpoint task then writes the last
            // value.
            _ = tasks.dispatcher.await;
        }
        if let Err(error) = tasks.checkpoint_task.await {
            tracing::error!(%error, "the checkpoint was not written");
        }
        if let Err(error) = inner.produce_log.close_async().await {
            tracing::error!(%error, "the produce log was not closed cleanly");
        }
    }
}

impl Inner {
    /// Commits a batch to the produce log and returns the offset of its first record. `messages` says where its records
    /// go.
    async fn commit(
        &self,
        messages: &[Staged],
        batch: Batch,
        observer: Option<Arc<dyn CommitObserver>>,
    ) -> Result<Offset, ProduceLogError> {
        match self.produce_log.commit_observed_async(batch, observer).await {
            Ok(offsets) => {
                let start = offsets.start;
                self.unfinished.note(messages, offsets.end, self.backlog.done());
                if let Some(trace) = spans::current() {
                    self.trace_contexts.note(offsets, trace);
                }
                self.health.worked();
                Ok(start)
            }
            Err(error) => {
                let refused_alone =
                    matches!(error, Error::RecordTooLarge { .. } | Error::InvalidArgument { .. });
                if !refused_alone && !matches!(error, Error::Closed) {
                    self.health.failed(&error, &self.produce_log, &self.runtime, &self.options);
                }
                Err(refuse(error))
            }
        }
    }

    /// Commits a message to the produce log while its direct commit is still running, and hands that commit to the
    /// dispatcher. If the produce log refuses the message, the direct commit decides. If that takes longer than
    /// `produce_wait`, the producer gets an error, though the message may still arrive.
    async fn take_as_well(
        &self,
        messages: &[Staged],
        batch: Batch,
        handover: Handover,
    ) -> Result<(), ProduceLogError> {
        match self.commit(messages, batch, handover.observer()).await {
            Ok(offset) => {
                handover.hand_over(offset);
                Ok(())
            }
            Err(refused) => match timeout(self.options.produce_wait, handover.outcome()).await {
                Ok(Ok(())) => Ok(()),
                Ok(Err(_)) | Err(_) => Err(refused),
            },
        }
    }

    /// Returns true if the broker is idle apart from a producer that holds `held` permits: no other producer is in
    /// flight, every record is dispatched, and the produce log and all partitions work.
    fn is_idle_but_for(&self, held: usize) -> bool {
        // Under load, the first test fails, and it takes no lock.
        self.pending.available_permits() + held >= self.options.pending_bytes as usize
            && self.is_sound()
            && self.produce_log.committing_for().is_none()
            && self.backlog.len(self.produce_log.high_watermark()) == 0
    }

    /// Returns true if the produce log and all partitions work. Only then may messages skip the produce log.
    fn is_sound(&self) -> bool {
        self.options.direct && self.health.failure().is_none() && self.backlog.failing().is_empty()
    }

    /// Returns true if no earlier acknowledged message can be waiting for the message's partition, and the produce log
    /// and all partitions work.
    fn is_clear_for(&self, message: &Staged) -> bool {
        self.is_sound() && self.unfinished.is_clear(message.id, message.partition, self.backlog.done())
    }

    /// Waits until the produce log has room for `bytes` bytes.
    async fn room_for(&self, bytes: usize) -> Result<tokio::sync::SemaphorePermit<'_>, ProduceLogError> {
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.options.pending_bytes);
        let permit = self.pending.acquire_many(permits).await.map_err(|_| ProduceLogError::Closed)?;
        loop {
            // Subscribe before checking the backlog, so that no change is missed between checking and waiting.
            let fewer = self.backlog.fewer.notified();
            if self.closed.load(Ordering::SeqCst) {
                return Err(ProduceLogError::Closed);
            }
            if let Some(refusal) = self.health.refusal() {
                return Err(refusal);
            }
            if self.backlog.len(self.produce_log.high_watermark()) < self.options.backlog_records {
                return Ok(permit);
            }
            fewer.await;
        }
    }
}

/// The files of a produce log.
struct Opened {
    produce_log: Log,
    file: CheckpointFile,
    checkpoint: Offset,
    commit_notes: Option<Arc<CommitNotes>>,
}

/// Opens the log, and reads its checkpoint and the notes. Blocks.
fn open_log(runtime: &Runtime, dir: &std::path::Path, options: &ProduceLogOptions) -> Result<Opened, Error> {
    let mut log_options = LogOptions::new(options.name, Arc::new(narad_codecs::None));
    log_options.retention = Arc::new(DoneSegments);
    log_options.segment_bytes = options.segment_bytes;
    log_options.prepare_segments = options.prepare_segments;
    let produce_log = Log::open(runtime, dir, log_options)?;
    let mut file = CheckpointFile::new(Arc::clone(runtime.disk()), dir);
    let checkpoint = file.load(produce_log.oldest_offset(), produce_log.high_watermark(), runtime.metrics());
    // The server starts even if the disk is full. The checkpoint task tries again.
    if let Err(error) = file.write(checkpoint) {
        tracing::error!(%error, "the checkpoint of the produce log could not be written");
    }
    let (disk, end) = (Arc::clone(runtime.disk()), produce_log.high_watermark());
    let commit_notes = if options.note_commits {
        let notes = CommitNotes::read(disk, dir, options.boot.as_deref(), checkpoint, end);
        Some(Arc::new(notes.map_err(|error| Error::io("remove", dir, error))?))
    } else {
        CommitNotes::delete(&*disk, dir).map_err(|error| Error::io("remove", dir, error))?;
        None
    };
    Ok(Opened { produce_log, file, checkpoint, commit_notes })
}

/// Returns the messages, and the batch of their produce log records.
async fn encode(messages: Vec<Staged>, bytes: usize) -> Result<(Vec<Staged>, Batch), ProduceLogError> {
    let encrypts = messages.iter().any(|message| message.encrypt_for.is_some());
    let work = move || encode_all(&messages, bytes).map(|batch| (messages, batch));
    if encrypts { encryption::off_thread(work).await } else { work() }
}

fn encode_all(messages: &[Staged], bytes: usize) -> Result<Batch, ProduceLogError> {
    let mut batch = Batch::with_room(messages.len(), bytes);
    let mut field = Vec::new();
    for message in messages {
        destination::encode(message, &mut field).ok_or_else(|| {
            let reason = format!("{} bytes do not fit the produce log", message.topic.len());
            ProduceLogError::Failed(Error::InvalidArgument { name: "topic", reason })
        })?;
        match &message.encrypt_for {
            None => batch.push_parts(RecordParts { key: Some(&field), ..message.parts() }),
            Some(topic) => {
                let record = topic.encode_detached(message.parts());
                batch.push(&field, &record.map_err(ProduceLogError::Failed)?);
            }
        }
    }
    Ok(batch)
}
