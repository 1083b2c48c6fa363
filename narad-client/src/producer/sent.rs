//! Tells a sender the outcome of its message.

use std::{
    ops::Range,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::{FutureExt, future::Shared};
use tokio::sync::oneshot;

use crate::{Error, ErrorKind, Place, internal::batch::Accepted};

/// Messages of a batch that have shared a request, or a failure.
#[derive(Debug)]
pub(super) struct Part {
    /// Their indexes in the batch.
    pub(super) messages: Range<usize>,
    pub(super) result: Result<Accepted, Error>,
}

/// The parts of a batch, in their order.
pub(super) type Report = Arc<[Part]>;

/// The outcome of a batch. All its messages share it, so that a message needs no allocation.
pub(super) type Outcome = Shared<oneshot::Receiver<Report>>;

/// The outcome of one message. It resolves to `Ok` once the message is on the broker's disk.
///
/// You can drop it. The message is still sent. A failure is logged, and [`Producer::flush`](crate::Producer::flush) reports it.
#[derive(Debug)]
pub struct Sent {
    pub(super) batch: Outcome,
    pub(super) index: usize,
}

impl Sent {
    /// Waits for the outcome, and returns the partition and the offset of the message.
    ///
    /// `None` is rare: the message is stored, but its request was a repeat, and the broker no longer knew its first answer.
    ///
    /// # Errors
    /// The error that awaiting `self` would return.
    pub async fn place(self) -> Result<Option<Place>, Error> {
        let report = self.batch.await.map_err(|_| abandoned())?;
        find(&report, self.index).map(|(accepted, index)| accepted.place(index))
    }
}

impl Future for Sent {
    type Output = Result<(), Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.batch
            .poll_unpin(context)
            .map(|report| find(&report.map_err(|_| abandoned())?, self.index).map(drop))
    }
}

/// Returns the answer for a message of a batch, and the message's index in that request.
fn find(parts: &[Part], index: usize) -> Result<(&Accepted, usize), Error> {
    let part = parts.get(parts.partition_point(|part| part.messages.end <= index)).ok_or_else(abandoned)?;
    Ok((part.result.as_ref().map_err(Error::clone)?, index - part.messages.start))
}

pub(super) fn first_failure(parts: &[Part]) -> Option<&Error> {
    parts.iter().find_map(|part| part.result.as_ref().err())
}

pub(super) fn abandoned() -> Error {
    Error::new(ErrorKind::OutcomeUnknown, "the runtime ended before the broker answered")
}
