//! The task of a busy lane. It never leaves a message without an outcome, even if its runtime ends.

use std::sync::Arc;

use super::{
    batch::Sealed,
    handle::Shared,
    lane::Lane,
    sent::{Part, abandoned, first_failure},
};
use crate::{Error, ErrorKind};

pub(super) struct Driver {
    shared: Arc<Shared>,
    /// The index of the lane, until the queue has it back.
    busy: Option<usize>,
    in_flight: Option<Sealed>,
}

impl Driver {
    /// Starts a task that sends batches until none is left for `lane`.
    pub(super) fn spawn(shared: Arc<Shared>, lane: Lane) {
        // A runtime can drop a task before its first poll, so the driver must exist before.
        let driver = Self { shared, busy: Some(lane.index), in_flight: None };
        tokio::spawn(driver.run(lane));
    }

    async fn run(mut self, mut lane: Lane) {
        while let Some((busy, batch)) = self.next_for(lane) {
            lane = busy;
            let batch = self.in_flight.insert(batch);
            let parts = lane.send(&self.shared.client, &self.shared.topic, batch).await;
            if let Some(batch) = self.in_flight.take() {
                self.finish(batch, parts);
            }
        }
        self.busy = None;
    }

    fn next_for(&self, lane: Lane) -> Option<(Lane, Sealed)> {
        self.shared.queue.lock().next_for(lane)
    }

    fn finish(&self, batch: Sealed, parts: Vec<Part>) {
        let first = first_failure(&parts);
        // The sender may have dropped its `Sent`, and may not flush for days.
        if let Some(error) = first {
            let count: usize =
                parts.iter().filter(|part| part.result.is_err()).map(|part| part.messages.len()).sum();
            tracing::error!(topic = self.shared.topic, count, "messages have failed: {error}");
        }
        self.shared.queue.lock().finish(&batch, first);
        _ = batch.report.send(parts.into());
        self.shared.finished.notify_waiters();
    }

    fn fail(&self, batch: Sealed, error: &Error) {
        let all = Part { messages: 0..batch.messages(), result: Err(error.clone()) };
        self.finish(batch, vec![all]);
    }
}

impl Drop for Driver {
    /// Fails the batches of a lane whose runtime has ended, and frees the lane for another runtime.
    fn drop(&mut self) {
        let Some(index) = self.busy else { return };
        if let Some(batch) = self.in_flight.take() {
            self.fail(batch, &abandoned());
        }
        let unsent = Error::new(ErrorKind::Unavailable, "not sent, because the runtime has ended");
        while let Some((_, batch)) = self.next_for(Lane::new(index)) {
            self.fail(batch, &unsent);
        }
    }
}
