//! Sends the lines in batches, and records the outcome of each line.
//!
//! One request is in flight at a time, so no line overtakes another.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use bytes::Bytes;
use hyper::StatusCode;

use super::{
    FailedFile, Source,
    backlog::Backlog,
    batch::Envelope,
    report::{Progress, Stop, Tally},
    sizes::{Sizes, Went},
    source::Line,
};
use crate::{
    client::{Client, ClientError, Target},
    error::{CliError, Outcome},
    output::Output,
    retry::Retry,
    terminal::interrupted,
};

/// The largest message that `/v1` accepts.
pub(crate) const MAX_MESSAGE: usize = 1 << 20;
/// If a body of this size is slow, the cause is the broker and not the link.
const SMALL_BODY: usize = 64 << 10;

/// How to publish lines.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Options {
    /// The most lines that wait for an answer at once; at least 1.
    pub(crate) in_flight: usize,
    /// The maximum number of retries of a line that a busy server refused.
    pub(crate) retries: u32,
    /// The time limit for retrying a line.
    pub(crate) wait: Option<Duration>,
}

/// A request after its last attempt.
struct Sent {
    repeated: u32,
    took: Duration,
    result: Result<(), ClientError>,
}

struct Publisher<'a> {
    client: &'a Client,
    target: &'a Target,
    envelope: &'a Envelope,
    options: Options,
    progress: Progress,
    tally: Tally,
    failed: FailedFile,
}

/// Publishes each line of `source`, then reports the results.
pub(crate) async fn publish(
    client: &Client,
    target: &Target,
    source: Source,
    options: Options,
    failed: FailedFile,
    out: &mut Output,
) -> Result<Outcome, CliError> {
    let (progress, started, envelope) = (Progress::new(source.len()), Instant::now(), &Envelope::new(target));
    let mut publisher =
        Publisher { client, target, envelope, options, progress, tally: Tally::default(), failed };
    publisher.send_all(Backlog::new(source, envelope)).await;
    let Publisher { progress, tally, failed, .. } = publisher;
    progress.finish();
    tally.report(started.elapsed(), failed.path(), out)?;
    Ok(Outcome::of(tally.all_accepted()))
}

impl Publisher<'_> {
    async fn send_all(&mut self, mut backlog: Backlog<'_>) {
        let mut interrupted = pin!(interrupted());
        let mut sizes = Sizes::up_to(self.options.in_flight);
        while !self.tally.is_stopped() {
            let lines = tokio::select! {
                biased;
                () = &mut interrupted => return self.tally.stop(Stop::Interrupted),
                lines = backlog.oldest(sizes.next()) => lines,
            };
            let count = lines.len();
            if count == 0 {
                return;
            }
            let payloads: Vec<&Bytes> = lines.iter().filter_map(Line::payload).collect();
            let sent = self.send(&payloads).await;
            self.tally.repeated(sent.repeated);
            if let Err(error) = &sent.result
                && payloads.len() > 1
                && may_pass_in_parts(error)
            {
                sizes.split(count, named_line(error, lines));
                continue;
            }
            sizes.settled(count, self.judge(&sent, &payloads));
            self.settle(backlog.take(count), &sent);
        }
    }

    async fn send(&self, payloads: &[&Bytes]) -> Sent {
        // Until the server has answered once, a failed connection is taken for a wrong address and not retried.
        let unreachable = self.tally.accepted() > 0;
        let retry =
            Retry { limit: self.options.retries, unreachable, lost: false, within: self.options.wait };
        let begun = Instant::now();
        let (result, repeated) = match payloads {
            [] => (Ok(()), 0),
            [payload] => retry.produce(self.client, self.target, payload).await,
            _ => {
                let (topic, messages, body) =
                    (&self.target.topic, payloads.len() as u64, &self.envelope.body(payloads));
                let call =
                    |client: Client| async move { client.produce_batch(topic, messages, body.clone()).await };
                retry.request(self.client, call).await
            }
        };
        Sent { repeated, took: begun.elapsed(), result }
    }

    fn judge(&self, sent: &Sent, payloads: &[&Bytes]) -> Went {
        let bytes: usize = payloads.iter().map(|payload| self.envelope.size_of(payload)).sum();
        if sent.result.is_err() || sent.repeated > 0 {
            Went::Badly
        } else if bytes > SMALL_BODY && sent.took > self.client.timeout / 4 {
            Went::Slowly
        } else {
            Went::Well
        }
    }

    /// Records the outcome of `lines`, whose messages were the request `sent`.
    fn settle(&mut self, lines: Vec<Line>, sent: &Sent) {
        let Self { client, tally, progress, failed, .. } = self;
        let timed_out = |error: &ClientError| error.is_lost() && sent.took >= client.timeout;
        match &sent.result {
            Err(error) if concerns_every_line(error) => tally.stop(Stop::Hopeless),
            Err(error) if error.is_busy() || error.is_unreachable() || timed_out(error) => {
                tally.stop(Stop::NothingAccepted);
            }
            _ => {}
        }
        for line in lines {
            let (number, bytes) = match line {
                Line::Failed(error) => return tally.stop(Stop::Unreadable(error)),
                Line::TooLong { number, bytes } => {
                    tally.too_long(number, bytes);
                    (number, bytes)
                }
                Line::Message { number, payload } => {
                    match &sent.result {
                        _ if payload.is_empty() => tally.empty(),
                        Ok(()) => tally.accept(payload.len()),
                        Err(error) => {
                            tally.fail(number, error);
                            if let Err(error) = failed.keep(&payload) {
                                tally.stop(Stop::NotKept(error));
                            }
                        }
                    }
                    (number, payload.len() as u64)
                }
            };
            tally.read_up_to(number);
            progress.settled(bytes, tally.accepted());
        }
    }
}

/// Returns true if nothing of a batch was stored, and the cause can be one of its lines, its size, or a broker or proxy
/// that does not know such a batch.
fn may_pass_in_parts(error: &ClientError) -> bool {
    matches!(error.status().map(|status| status.as_u16()), Some(400 | 403..=405 | 413 | 415 | 422))
}

/// Returns the index of the line that a refusal such as `message 3: too large` names. Not every line is a message.
fn named_line(error: &ClientError, lines: &[Line]) -> Option<usize> {
    let ClientError::Refused { message, .. } = error else { return None };
    let named = message.strip_prefix("message ")?.split_once(':')?.0.parse().ok()?;
    lines.iter().enumerate().filter_map(|(index, line)| line.payload().and(Some(index))).nth(named)
}

/// Returns true if the next line would be refused for the same reason.
fn concerns_every_line(error: &ClientError) -> bool {
    matches!(
        error.status(),
        Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND | StatusCode::CONFLICT)
    )
}
