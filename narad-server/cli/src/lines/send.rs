//! Sends the lines, many at a time, and records the outcome of each.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::{StreamExt, stream::FuturesUnordered};
use hyper::StatusCode;
use tokio::sync::mpsc;

use super::{
    FailedFile, Source,
    report::{Progress, Stop, Tally},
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

/// How to publish lines.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Options {
    /// The number of requests in flight at once; at least 1.
    pub(crate) in_flight: usize,
    /// The maximum number of retries of a line that a busy server refused.
    pub(crate) retries: u32,
    /// The time limit for retrying a line.
    pub(crate) wait: Option<Duration>,
}

/// A line after its last attempt.
struct Sent {
    number: u64,
    payload: Bytes,
    repeated: u32,
    /// The number of lines accepted before its first attempt.
    accepted_before: u64,
    /// True if the broker did not answer in time.
    timed_out: bool,
    result: Result<(), ClientError>,
}

/// Publishes each line of `source`, then reports the results.
pub(crate) async fn publish(
    client: &Client,
    target: &Target,
    source: Source,
    options: Options,
    mut failed: FailedFile,
    out: &mut Output,
) -> Result<Outcome, CliError> {
    let progress = Progress::new(source.len());
    let started = Instant::now();
    let lines = source.into_lines(options.in_flight);
    let mut tally = Tally::default();
    send_all(client, target, lines, options, &progress, &mut tally, &mut failed).await;
    progress.finish();
    tally.report(started.elapsed(), failed.path(), out)?;
    Ok(Outcome::of(tally.all_accepted()))
}

async fn send_all(
    client: &Client,
    target: &Target,
    mut lines: mpsc::Receiver<Line>,
    options: Options,
    progress: &Progress,
    tally: &mut Tally,
    failed: &mut FailedFile,
) {
    let mut interrupted = pin!(interrupted());
    let mut in_flight = FuturesUnordered::new();
    let mut reading = true;
    while reading || !in_flight.is_empty() {
        tokio::select! {
            biased;
            () = &mut interrupted, if reading => {
                tally.stop(Stop::Interrupted);
                reading = false;
            }
            Some(sent) = in_flight.next() => {
                settle(sent, progress, tally, failed);
                reading &= !tally.is_stopped();
            }
            line = lines.recv(), if reading && in_flight.len() < options.in_flight => match line {
                None => reading = false,
                Some(Line::Failed(error)) => {
                    tally.stop(Stop::Unreadable(error));
                    reading = false;
                }
                Some(Line::TooLong { number, bytes }) => {
                    tally.read_up_to(number);
                    tally.too_long(number, bytes);
                    progress.settled(bytes, tally.accepted());
                }
                Some(Line::Message { number, payload }) => {
                    tally.read_up_to(number);
                    if payload.is_empty() {
                        tally.empty();
                    } else {
                        // Until the server has answered once, a failed connection is taken for a wrong address and not
                        // retried.
                        let unreachable = tally.accepted() > 0;
                        let retry = Retry { limit: options.retries, unreachable, lost: false, within: options.wait };
                        in_flight.push(send(client, target, number, payload, retry, tally.accepted()));
                    }
                }
            },
        }
    }
}

async fn send(
    client: &Client,
    target: &Target,
    number: u64,
    payload: Bytes,
    retry: Retry,
    accepted_before: u64,
) -> Sent {
    let begun = Instant::now();
    let (result, repeated) = retry.produce(client, target, &payload).await;
    let timed_out = result.as_ref().is_err_and(ClientError::is_lost) && begun.elapsed() >= client.timeout;
    Sent { number, payload, repeated, accepted_before, timed_out, result }
}

fn settle(sent: Sent, progress: &Progress, tally: &mut Tally, failed: &mut FailedFile) {
    tally.repeated(sent.repeated);
    match sent.result {
        Ok(()) => tally.accept(sent.payload.len()),
        Err(error) => {
            if concerns_every_line(&error) {
                tally.stop(Stop::Hopeless);
            } else if (error.is_busy() || error.is_unreachable() || sent.timed_out)
                && tally.accepted() == sent.accepted_before
            {
                tally.stop(Stop::NothingAccepted);
            }
            tally.fail(sent.number, &error);
            if let Err(error) = failed.keep(&sent.payload) {
                tally.stop(Stop::NotKept(error));
            }
        }
    }
    progress.settled(sent.payload.len() as u64, tally.accepted());
}

/// Returns true if the next line would be refused for the same reason.
fn concerns_every_line(error: &ClientError) -> bool {
    matches!(
        error.status(),
        Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND | StatusCode::CONFLICT)
    )
}
