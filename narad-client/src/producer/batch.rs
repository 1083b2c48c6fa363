//! Messages that are written one behind the other, as the body of a request.

use std::ops::Range;

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::{sync::oneshot, time::Instant};

use super::{
    new_message::Prepared,
    sent::{Outcome, Report, Sent},
};
use crate::internal::{
    batch::{HEAD_BYTES, fill_head},
    sizes::MAX_BATCH,
};

/// A batch of this size takes no further message.
const FULL_BYTES: usize = 512 << 10;

/// A batch that still takes messages.
#[derive(Debug)]
pub(super) struct Batch {
    /// Later batches of a producer have higher numbers.
    pub(super) number: u64,
    /// When its newest message came.
    newest: Instant,
    body: Vec<u8>,
    /// Where each message ends in the body.
    ends: Vec<usize>,
    pub(super) outcome: Outcome,
    report: oneshot::Sender<Report>,
}

/// A batch that a lane has taken.
pub(super) struct Sealed {
    pub(super) number: u64,
    pub(super) newest: Instant,
    body: Bytes,
    ends: Vec<usize>,
    pub(super) report: oneshot::Sender<Report>,
}

impl Batch {
    /// Creates a batch with room for `capacity` bytes.
    pub(super) fn new(number: u64, capacity: usize) -> Self {
        let (report, outcome) = oneshot::channel();
        let body = Vec::with_capacity(capacity);
        Self { number, newest: Instant::now(), body, ends: Vec::new(), outcome: outcome.shared(), report }
    }

    pub(super) fn bytes(&self) -> usize {
        self.body.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.ends.len() >= MAX_BATCH || self.body.len() >= FULL_BYTES
    }

    pub(super) fn push(&mut self, message: &Prepared<'_>) -> Sent {
        let index = self.ends.len();
        if index == 0 {
            self.body.resize(HEAD_BYTES, 0);
        }
        message.write(&mut self.body);
        self.newest = Instant::now();
        self.ends.push(self.body.len());
        Sent { batch: self.outcome.clone(), index }
    }

    pub(super) fn seal(self) -> Sealed {
        let Self { number, newest, mut body, ends, report, .. } = self;
        fill_head(&mut body, ends.len(), None);
        Sealed { number, newest, body: body.into(), ends, report }
    }
}

impl Sealed {
    pub(super) fn messages(&self) -> usize {
        self.ends.len()
    }

    /// Returns what [`Batch::bytes`] returned last.
    pub(super) fn bytes(&self) -> usize {
        self.ends.last().copied().unwrap_or(0)
    }

    /// Returns a body with only these messages.
    pub(super) fn body_of(&self, messages: Range<usize>) -> Bytes {
        if messages.len() == self.messages() {
            return self.body.clone();
        }
        let end_before = |index: usize| self.ends.get(index.checked_sub(1)?).copied();
        let start = end_before(messages.start).unwrap_or(HEAD_BYTES);
        let end = end_before(messages.end).unwrap_or(start);
        let mut body = [&[0; HEAD_BYTES], self.body.get(start..end).unwrap_or_default()].concat();
        fill_head(&mut body, messages.len(), None);
        body.into()
    }
}
