//! Sends one batch at a time, until each of its messages has an outcome.

use std::{
    future::poll_fn,
    task::Poll,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use tokio::time::Instant;

use super::{batch::Sealed, sent::Part};
use crate::{
    Client, Error, ErrorKind,
    internal::{
        self, ClientError,
        batch::Accepted,
        produce,
        retry::Retry,
        sizes::{MAX_BATCH, Sizes, Went},
    },
};

/// A broker keeps an idempotency key for 10 minutes. The rest of that time is for the last attempt.
const LONGEST_RETRY: Duration = Duration::from_secs(8 * 60);

/// What a lane has learnt from its requests.
#[derive(Debug)]
pub(super) struct Lane {
    pub(super) index: usize,
    sizes: Sizes,
    /// The cause, if the last request found the broker away or busy until the end.
    outage: Option<String>,
}

impl Lane {
    pub(super) fn new(index: usize) -> Self {
        Self { index, sizes: Sizes::up_to(MAX_BATCH), outage: None }
    }

    /// Sends `batch`, in parts if need be. Returns the outcome of each.
    pub(super) async fn send(&mut self, client: &Client, topic: &str, batch: &Sealed) -> Vec<Part> {
        let mut parts = Vec::new();
        let mut first = 0;
        while first < batch.messages() {
            let mut within = client.timeout.min(LONGEST_RETRY);
            // In an outage, the time in the queue counts. Otherwise each batch would wait the whole time in turn.
            // The newest message decides, so that none fails before its time.
            if let Some(cause) = &self.outage {
                within = within.saturating_sub(batch.newest.elapsed());
                if within.is_zero() && !client.timeout.is_zero() {
                    let error = Error::new(ErrorKind::Unavailable, format!("not sent, after: {cause}"));
                    parts.push(Part { messages: first..batch.messages(), result: Err(error) });
                    break;
                }
            }
            let count = self.sizes.next().min(batch.messages() - first);
            let body = batch.body_of(first..first + count);
            let begun = Instant::now();
            let (result, repeated) = request(&client.api, topic, count, &body, within).await;
            self.outage =
                result.as_ref().err().filter(|error| error.may_pass()).map(ClientError::without_advice);
            if let Err(error) = &result
                && count > 1
                && may_be_one_message(error)
            {
                self.sizes.split(
                    count,
                    error.named_message().map(|(index, _)| index).filter(|index| *index < count),
                );
                continue;
            }
            let is_smooth = result.is_ok() && repeated == 0;
            self.sizes.settled(count, Went::of(is_smooth, body.len(), begun.elapsed(), client.api.timeout));
            // A wrong login or a missing topic holds for the other parts too.
            let fails_the_rest = result.as_ref().is_err_and(|error| {
                !may_be_one_message(error) && !error.may_pass() && !error.outcome_is_unknown()
            });
            let end = if fails_the_rest { batch.messages() } else { first + count };
            let result = result.map_err(|error| Error::of_write(without_index(error)));
            parts.push(Part { messages: first..end, result });
            first = end;
        }
        parts
    }
}

/// Sends `body` until the broker accepts or refuses it, or the time is over. Also returns the number of repeats.
async fn request(
    api: &internal::Client,
    topic: &str,
    messages: usize,
    body: &Bytes,
    within: Duration,
) -> (Result<Accepted, ClientError>, u32) {
    let begun = SystemTime::now();
    // This is polled when a pause ends. A pause can take far too long if the process or the machine was suspended.
    let key_expired = poll_fn(move |_| match begun.elapsed() {
        Ok(elapsed) if elapsed > LONGEST_RETRY => Poll::Ready(()),
        _ => Poll::Pending,
    });
    let call = |api: internal::Client, key: String| async move {
        api.produce_batch(topic, &key, messages as u64, body.clone()).await
    };
    produce::once(api, Retry::of_service(within), None, key_expired, call).await
}

/// Returns true if nothing of a batch was stored, and the cause can be one of its messages, or its size.
fn may_be_one_message(error: &ClientError) -> bool {
    matches!(error.status().map(|status| status.as_u16()), Some(400 | 413))
        || (error.named_message().is_some() && !error.may_pass())
}

/// Removes the index from a refusal, because the sender knows of no batch.
fn without_index(mut error: ClientError) -> ClientError {
    let reason = error.named_message().map(|(_, reason)| reason.to_owned());
    if let (ClientError::Refused { message, .. }, Some(reason)) = (&mut error, reason) {
        *message = reason;
    }
    error
}
