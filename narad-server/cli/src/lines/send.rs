//! Sends the lines in batches, and records the outcome of each line.
//!
//! One request is in flight at a time, so no line overtakes another.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt;
use hyper::StatusCode;

use super::{
    FailedFile, Source,
    backlog::Backlog,
    batch::Envelope,
    report::{Progress, Stop, Tally},
    source::Line,
};
use crate::{
    client::{
        Client, ClientError, Target,
        sizes::{Sizes, Went},
    },
    error::{CliError, Outcome},
    output::Output,
    produce,
    retry::Retry,
    terminal::interrupted,
};

/// The largest message that `/v1` accepts.
pub(crate) const MAX_MESSAGE: usize = 1 << 20;
/// How long after the end of a pipe a Ctrl-C still counts as its cause.
const SIGNAL_DELAY: Duration = Duration::from_millis(100);

/// How to publish lines.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Options {
    /// The most lines that wait for an answer at once; at least 1.
    pub(crate) in_flight: usize,
    /// How often and how long to retry a request.
    pub(crate) retry: Retry,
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
    let backlog = Backlog::new(source, envelope, failed.spool());
    let mut publisher =
        Publisher { client, target, envelope, options, progress, tally: Tally::default(), failed };
    publisher.send_all(backlog).await;
    let Publisher { progress, tally, mut failed, .. } = publisher;
    progress.finish();
    let finished = failed.finish(tally.is_through());
    tally.report(started.elapsed(), failed.path(), out)?;
    if let Some(note) = finished? {
        out.complain(note);
    }
    Ok(Outcome::of(tally.all_accepted()))
}

impl Publisher<'_> {
    async fn send_all(&mut self, mut backlog: Backlog<'_>) {
        let interrupted = interrupted().shared();
        let mut sizes = Sizes::up_to(self.options.in_flight);
        while !self.tally.is_stopped() {
            let lines = tokio::select! {
                biased;
                () = interrupted.clone() => return self.tally.stop(Stop::Interrupted),
                lines = backlog.oldest(sizes.next()) => lines,
            };
            let count = lines.len();
            if count == 0 {
                // Ctrl-C also ends the filter before us, and the end of its output can arrive before the signal.
                if self.failed.may_feed_input()
                    && tokio::time::timeout(SIGNAL_DELAY, interrupted).await.is_ok()
                {
                    self.tally.stop(Stop::Interrupted);
                }
                return;
            }
            let payloads: Vec<&Bytes> = lines.iter().filter_map(Line::payload).collect();
            let sent = self.send(&payloads, interrupted.clone()).await;
            if sent.result.is_err() && interrupted.peek().is_some() {
                self.tally.stop(Stop::Interrupted);
            }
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

    async fn send(&self, payloads: &[&Bytes], stop: impl Future<Output = ()>) -> Sent {
        let mut retry = self.options.retry;
        retry.has_answered = self.tally.accepted() > 0;
        let target = self.target;
        let begun = Instant::now();
        let (result, repeated) = match *payloads {
            [] => (Ok(()), 0),
            [payload] => {
                let call = |client: Client, key: String| async move {
                    client.produce(target, &key, payload.clone()).await
                };
                produce::once(self.client, retry, None, stop, call).await
            }
            _ => {
                let body = &self.envelope.body(payloads);
                let call = |client: Client, key: String| async move {
                    client
                        .produce_batch(&target.topic, &key, payloads.len() as u64, body.clone())
                        .await
                        .map(drop)
                };
                produce::once(self.client, retry, None, stop, call).await
            }
        };
        Sent { repeated, took: begun.elapsed(), result }
    }

    fn judge(&self, sent: &Sent, payloads: &[&Bytes]) -> Went {
        let bytes: usize = payloads.iter().map(|payload| self.envelope.size_of(payload)).sum();
        Went::of(sent.result.is_ok() && sent.repeated == 0, bytes, sent.took, self.client.timeout)
    }

    /// Records the outcome of `lines`, whose messages were the request `sent`.
    fn settle(&mut self, lines: Vec<Line>, sent: &Sent) {
        let Self { client, tally, progress, failed, .. } = self;
        let stays_away = |error: &ClientError| match error {
            ClientError::Lost { .. } => sent.took >= client.timeout || sent.repeated > 0,
            ClientError::Unreachable { .. } | ClientError::Proxy { .. } | ClientError::InDoubt(_) => true,
            _ => false,
        };
        match &sent.result {
            Err(error) if concerns_every_line(error) => tally.stop(Stop::Hopeless),
            Err(error) if error.is_busy() || stays_away(error) => {
                tally.stop(Stop::NothingAccepted);
            }
            _ => {}
        }
        for line in lines {
            let (number, bytes) = match line {
                Line::Failed(error) => return tally.stop(Stop::Unreadable(error)),
                Line::TooLong { number, bytes, spooled } => {
                    tally.too_long(number, bytes);
                    if let Some(Err(error)) = spooled.map(|line| failed.keep_long(&line)) {
                        tally.stop(Stop::NotKept(error));
                    }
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
    let (named, _) = error.named_message()?;
    lines.iter().enumerate().filter_map(|(index, line)| line.payload().and(Some(index))).nth(named)
}

/// Returns true if the next line would be refused for the same reason.
fn concerns_every_line(error: &ClientError) -> bool {
    matches!(
        error.status(),
        Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND | StatusCode::CONFLICT)
    )
}
