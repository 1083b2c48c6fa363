//! Lets the caller learn a batch's offsets before the log writes the batch, or insist on them.

use std::{fmt::Debug, ops::Range, sync::Arc};

use tracing::Span;

use super::Log;
use crate::{
    error::Result,
    format::{Batch, Offset},
};

/// Receives the offsets of a batch before the log writes it. All methods run during the commit, so they must be quick.
pub trait CommitObserver: Debug + Send + Sync {
    /// Called before the batch is written. Its records get the offsets from `start` on, unless
    /// [`failed`](Self::failed) is called.
    fn begins(&self, start: Offset);

    /// Called if the commit failed, before the next one begins. Other records can then get these offsets.
    /// [`begins`](Self::begins) may not have been called.
    fn failed(&self);

    /// Called when the records at `offsets` are durable and can be read, even if their caller has gone. The calls for
    /// one log come in the order of the offsets, each before its caller gets the answer.
    fn committed(&self, offsets: Range<Offset>) {
        let _ = offsets;
    }

    /// Returns the offset that the batch must get. Otherwise its commit fails with `Conflict`, and no other does.
    fn expects(&self) -> Option<Offset> {
        None
    }

    /// Returns how many callers wait for the batch. A sync policy counts each of them.
    fn callers(&self) -> usize {
        1
    }

    /// Returns the spans of the callers that are traced. `None` stands for the span in which the commit was called.
    fn spans(&self) -> Option<&[Span]> {
        None
    }
}

/// The observer of [`Log::commit_at`].
#[derive(Debug)]
struct Expecting(Offset);

impl CommitObserver for Expecting {
    fn begins(&self, _: Offset) {}

    fn failed(&self) {}

    fn expects(&self) -> Option<Offset> {
        Some(self.0)
    }
}

impl Log {
    /// Like [`commit`](Self::commit), but only if the batch gets the offset `expected`. Of callers that expect the same
    /// offset, at most one succeeds.
    ///
    /// # Errors
    /// `Conflict`, with the offset that the batch would have got. Nothing of it was written, and no other commit fails
    /// because of it. Otherwise as `commit`.
    pub fn commit_at(&self, expected: Offset, batch: Batch) -> Result<Range<Offset>> {
        self.0.commit(batch, Some(Arc::new(Expecting(expected))))
    }

    /// Like [`commit_at`](Self::commit_at), on the runtime's workers.
    pub fn commit_at_async(
        &self,
        expected: Offset,
        batch: Batch,
    ) -> impl Future<Output = Result<Range<Offset>>> + Send + use<> {
        self.commit_observed_async(batch, Some(Arc::new(Expecting(expected))))
    }

    /// Like [`commit`](Self::commit). Reports the batch's offsets to `observer` before the write.
    pub fn commit_observed(
        &self,
        batch: Batch,
        observer: Option<Arc<dyn CommitObserver>>,
    ) -> Result<Range<Offset>> {
        self.0.commit(batch, observer)
    }

    /// Like [`commit_async`](Self::commit_async). Reports the batch's offsets to `observer` before the write.
    pub fn commit_observed_async(
        &self,
        batch: Batch,
        observer: Option<Arc<dyn CommitObserver>>,
    ) -> impl Future<Output = Result<Range<Offset>>> + Send + use<> {
        self.0.commit_async(batch, observer, self.1.clone())
    }
}
