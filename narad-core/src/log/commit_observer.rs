//! Reports a batch's offsets to the caller before the log writes the batch.

use std::{fmt::Debug, ops::Range, sync::Arc};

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

    /// Returns how many callers wait for the batch. A sync policy counts each of them.
    #[doc(hidden)]
    fn callers(&self) -> usize {
        1
    }
}

impl Log {
    /// Like [`commit`](Self::commit). Reports the batch's offsets to `observer` before the write.
    #[doc(hidden)]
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
        self.0.commit_async(batch, observer)
    }
}
