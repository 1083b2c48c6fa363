//! Direct commits: on an idle broker, a lone message is committed to its partition at once, without the produce log.
//! One fsync instead of two makes it durable, acknowledged and visible.
//!
//! Only one message at a time takes this path, and only while the produce log has no undispatched records. So no
//! message overtakes an acknowledged one, and as soon as several producers are active, they share the produce log's
//! group commit.
//!
//! A slow partition does not hold up the producer: the produce log takes the message as well, and the running commit is
//! handed to the dispatcher. Until the dispatcher knows which produce log record the commit belongs to, it reads
//! nothing, so that no message is committed twice.

use std::{pin::Pin, sync::Arc, time::Duration};

use narad_core::{
    Error,
    format::{Batch, Offset},
    log::{CommitObserver, Log},
};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};
use tracing::Instrument;

use crate::{
    Staged,
    log::commit_notes::{CommitNotes, NotedCommit, Origin},
    partitions::Partitions,
    spans::{self, Operation},
};

/// Larger messages use a bulk commit or the produce log, which bounds the memory of waiting messages.
const MOST_BYTES: usize = 64 << 10;

/// A running commit to a partition.
pub(crate) type Commit = Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>;

/// Admits one direct commit at a time, and passes slow ones to the dispatcher.
#[derive(Debug)]
pub(crate) struct Direct {
    state: Mutex<State>,
    /// How long a producer waits for the partition before the produce log takes the message as well.
    patience: Duration,
    /// How long to stop direct commits after a slow one.
    rest: Duration,
    /// No direct commit starts before this time.
    rests_until: Mutex<Option<Instant>>,
    /// Wakes the dispatcher when it may read again.
    changed: Notify,
    commit_notes: Option<Arc<CommitNotes>>,
}

#[derive(Default)]
enum State {
    #[default]
    Free,
    /// A message is being committed to its partition only.
    Claimed,
    /// The produce log is taking the message as well. The dispatcher reads nothing.
    Handing,
    /// The message is the produce log record at `offset`, and its commit still runs.
    Handed { offset: Offset, commit: Commit },
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Free => "Free",
            Self::Claimed => "Claimed",
            Self::Handing => "Handing",
            Self::Handed { .. } => "Handed",
        })
    }
}

/// The result of a direct commit.
pub(crate) enum Tried {
    /// The message is durable and visible.
    Done,
    /// The message was not taken, and nothing of it was kept.
    No,
    /// The commit is slow and still runs.
    Slow(Handover),
}

/// The right to make a direct commit. Dropping it admits the next message, unless it was passed to the dispatcher.
#[derive(Debug)]
struct Claim(Option<Arc<Direct>>);

impl Claim {
    /// Sets the state while the claim is held.
    fn set(&self, state: State) {
        if let Some(direct) = &self.0 {
            *direct.state.lock() = state;
        }
    }

    /// Passes the claim to the dispatcher. The dispatcher may release it, and another producer may take it, before this
    /// returns.
    fn pass_on(mut self, state: State) {
        self.set(state);
        if let Some(direct) = self.0.take() {
            direct.changed.notify_one();
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let Some(direct) = &self.0 else { return };
        let before = std::mem::take(&mut *direct.state.lock());
        if matches!(before, State::Handing) {
            direct.changed.notify_one();
        }
    }
}

/// A slow commit on its way to the dispatcher. If it is dropped before that, the producer does not learn whether the
/// message was taken.
pub(crate) struct Handover {
    claim: Claim,
    commit: Commit,
    noted: Option<Arc<NotedCommit>>,
}

impl Handover {
    /// Announces that the produce log is about to take the message. The dispatcher waits until
    /// [`hand_over`](Self::hand_over) is called or this is dropped.
    pub(crate) fn begin(&self) {
        self.claim.set(State::Handing);
    }

    /// Observes the commit of the message to the produce log.
    pub(crate) fn observer(&self) -> Option<Arc<dyn CommitObserver>> {
        self.noted.clone().map(|noted| Arc::new(Origin(noted)) as Arc<dyn CommitObserver>)
    }

    /// Hands the commit to the dispatcher. The message is the produce log's record at `offset`.
    pub(crate) fn hand_over(self, offset: Offset) {
        self.claim.pass_on(State::Handed { offset, commit: self.commit });
    }

    /// Waits for the commit after the produce log refused the message.
    pub(crate) async fn outcome(self) -> Result<(), Error> {
        let Self { claim, commit, noted: _ } = self;
        drop(claim);
        commit.await
    }
}

impl Direct {
    /// Creates the state with no commit running.
    pub(crate) fn new(patience: Duration, rest: Duration, commit_notes: Option<Arc<CommitNotes>>) -> Self {
        Self {
            state: Mutex::default(),
            patience,
            rest,
            rests_until: Mutex::default(),
            changed: Notify::new(),
            commit_notes,
        }
    }

    fn claim(self: &Arc<Self>) -> Option<Claim> {
        if self.rests_until.lock().is_some_and(|until| Instant::now() < until) {
            return None;
        }
        let mut state = self.state.lock();
        if !matches!(*state, State::Free) {
            return None;
        }
        *state = State::Claimed;
        Some(Claim(Some(Arc::clone(self))))
    }

    /// Commits a lone message to its partition if no other direct commit runs. `is_idle` is called again after other
    /// direct commits are locked out.
    pub(crate) async fn try_commit(
        self: &Arc<Self>,
        messages: &[Staged],
        partitions: &dyn Partitions,
        is_idle: impl Fn() -> bool,
    ) -> Tried {
        let [message] = messages else { return Tried::No };
        if message.payload.len() + message.headers.size() > MOST_BYTES || !is_idle() {
            return Tried::No;
        }
        let Some(claim) = self.claim().filter(|_| is_idle()) else { return Tried::No };
        let Some(log) = partitions.open_log(&message.topic, message.id, message.partition) else {
            return Tried::No;
        };
        if log.committing_for().is_some() {
            return Tried::No;
        }
        let noted = self.commit_notes.as_ref().map(|commit_notes| commit_notes.of_message(message));
        let mut commit = commit(&log, messages, noted.clone());
        match timeout(self.patience, &mut commit).await {
            Ok(Ok(())) => Tried::Done,
            // On any error, the produce log takes the message and the dispatcher deals with the partition.
            Ok(Err(_)) => Tried::No,
            Err(_) => {
                *self.rests_until.lock() = Instant::now().checked_add(self.rest);
                Tried::Slow(Handover { claim, commit, noted })
            }
        }
    }

    /// Returns true if the dispatcher may process what it has read, because no message is being handed over.
    pub(crate) fn is_settled(&self) -> bool {
        !matches!(*self.state.lock(), State::Handing)
    }

    /// Waits until the dispatcher should check again.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Called when the dispatcher has passed every produce log record below `read_to`. If a handed-over record was
    /// among them, it could not be read; its commit finishes by itself.
    pub(crate) fn passed(&self, read_to: Offset) {
        let mut state = self.state.lock();
        if matches!(&*state, State::Handed { offset, .. } if *offset < read_to) {
            *state = State::Free;
        }
    }

    /// Returns the running commit of the produce log record at `offset`, if there is one. The dispatcher then owns it.
    pub(crate) fn take(&self, offset: Offset) -> Option<Commit> {
        let mut state = self.state.lock();
        match std::mem::take(&mut *state) {
            State::Handed { offset: handed, commit } if handed == offset => Some(commit),
            other => {
                *state = other;
                None
            }
        }
    }
}

/// Commits messages to their common partition, all or none, in this order.
pub(crate) fn commit(log: &Log, messages: &[Staged], noted: Option<Arc<NotedCommit>>) -> Commit {
    let topic = messages.first().map_or("", |message| &*message.topic);
    let span = spans::messaging(Operation::Commit, topic);
    spans::messages(&span, messages.iter().map(|one| (one.partition.0, one.payload.len())));
    let bytes = messages.iter().map(|one| one.parts().size()).sum();
    let mut batch = Batch::with_room(messages.len(), bytes);
    for message in messages {
        batch.push_parts(message.parts());
    }
    let observer = noted.map(|noted| noted as Arc<dyn CommitObserver>);
    let committed = span.in_scope(|| log.commit_observed_async(batch, observer));
    let of_commit = span.clone();
    Box::pin(
        async move { committed.await.map(|offsets| spans::offset(&of_commit, offsets.start)) }
            .instrument(span),
    )
}
