//! Tells a sender the outcome of its message.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::{FutureExt, future::Shared};
use tokio::sync::oneshot;

use crate::{Error, ErrorKind};

/// The messages of a batch that have failed, by their index, in ascending order.
pub(super) type Failures = Arc<[(usize, Error)]>;

/// The outcome of a batch. All its messages share it, so that a message needs no allocation.
pub(super) type Outcome = Shared<oneshot::Receiver<Failures>>;

/// The outcome of one message. It resolves to `Ok` once the message is on the broker's disk.
///
/// You can drop it. The message is still sent. A failure is logged, and [`Producer::flush`](crate::Producer::flush) reports it.
#[derive(Debug)]
pub struct Sent {
    pub(super) batch: Outcome,
    pub(super) index: usize,
}

impl Future for Sent {
    type Output = Result<(), Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.batch.poll_unpin(context).map(|failures| {
            let failures = failures.map_err(|_| abandoned())?;
            let found = failures.binary_search_by_key(&self.index, |(index, _)| *index);
            found.ok().and_then(|at| failures.get(at)).map_or(Ok(()), |(_, error)| Err(error.clone()))
        })
    }
}

pub(super) fn abandoned() -> Error {
    Error::new(ErrorKind::OutcomeUnknown, "the runtime ended before the broker answered")
}
