//! `narad sub`: leases messages, writes them out, then acks them.
//!
//! A message is acked only after it was passed to the operating system, and in a pipe only after it was read. The other
//! messages are released at once. While a slow reader holds them up, their leases are renewed.

use std::{
    cell::Cell,
    io,
    pin::pin,
    time::{Duration, Instant},
};

use clap::Args;
use futures_util::FutureExt;
use hyper::StatusCode;
use narad_core::{internal::count::counted, units::duration};
use tokio::task::coop::unconstrained;

use crate::{
    client::{Client, ClientError, Group, Leased, Message, Poll},
    error::{CliError, Outcome},
    output::{Output, stdout_closed},
    peek, pipe,
    renewal::Renewal,
    replay::unix_ms,
    retry::Retry,
    settle::{ack, give_back, receipts},
    style::Style,
    terminal::asked_to_stop,
};

/// The longest single poll. Brokers allow this by default.
const LONGEST_POLL: Duration = Duration::from_secs(10);
/// A proxy's 504 that comes sooner than this is not taken for its timeout.
const SHORTEST_PROXY_TIMEOUT: Duration = Duration::from_millis(400);
/// How long to pause after a poll that came back empty too early, for example while the broker shuts down.
const PAUSE: Duration = Duration::from_millis(100);
/// The maximum number of messages in one consume call or batch ack.
const LARGEST_BATCH: u64 = 100;
/// The first batch is small, because the speed of the link is not known yet.
const FIRST_BATCH: u64 = 16;
/// How long the download and the write of a batch should take at most. A slower link or reader gets smaller batches, so
/// that other consumers can have the rest.
const BATCH_TIME: Duration = Duration::from_secs(1);
/// The command ends after this many single messages in a row have outlasted their lease. They would come for ever.
const MOST_TOO_SLOW: u32 = 3;

/// What to consume, and when to stop.
#[derive(Debug, Args)]
#[command(
    after_help = "Goes on until --max messages were written, nothing has arrived for --wait, or Ctrl-C or SIGTERM; without \
        --max and --wait until Ctrl-C alone. `narad sub TOPIC --raw --wait 2s` drains a topic and ends with status \
        0.\n\
        \n\
        A message is acked once it was written out. A pipe gets one message at a time, which is acked once the reader has \
        taken it. What was not written or not taken goes back to the topic at once, and does not count as delivered. A \
        receipt that is gone by the ack (the lease ran out, so others may get the message too) is reported and makes the \
        exit status 1. A slow link or reader gets smaller batches, and the leases of messages that wait for \
        the reader are renewed. If single messages take longer to download than their lease, \
        three in a row end the command.\n\
        \n\
        A broker that restarts is waited for: after a proxy's 502, 503 or 504, and after a lost connection once the broker \
        has answered. The command gives up after 30s, or after --wait but no sooner than 10s. What was leased and not \
        acked by then is delivered again.\n\
        \n\
        With --peek nothing is leased and nothing moves: it shows the next --max messages (10 unless given), beginning in \
        each partition with the oldest that is not acked. Those that a consumer holds just now are among them.\n\
        \n\
        On a terminal each message is shown with where it came from, control characters escaped. Everywhere else \
        the default is --raw."
)]
pub struct SubArgs {
    /// The topic
    topic: String,
    /// End after this many messages
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    max: Option<u64>,
    /// Do not ack: every message is delivered again when its lease expires
    #[arg(long)]
    no_ack: bool,
    /// Show the messages that wait for the group, without consuming them
    #[arg(long, conflicts_with_all = ["no_ack", "wait", "start"])]
    peek: bool,
    /// Write each payload byte for byte, then a newline
    #[arg(long)]
    raw: bool,
    /// End when nothing has arrived for this long, such as 2s or 500ms; 0 takes only what is there
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    wait: Option<Duration>,
    /// Consume only this partition
    #[arg(long, value_name = "P")]
    partition: Option<u32>,
    /// Consume for this group, which gets every message; the first use creates it
    #[arg(long, value_name = "G")]
    group: Option<String>,
    /// Where a new group begins: earliest, latest (the default), an age such as 2h, or a date such as 2026-01-31T09:00:00Z
    #[arg(long, value_name = "START", requires = "group", value_parser = start)]
    start: Option<String>,
}

/// Runs the command.
pub(super) async fn run(args: SubArgs, client: &Client, out: &mut Output) -> Result<Outcome, CliError> {
    let style = Style::choose(args.raw, out)?;
    if args.peek {
        return peek::run(client, (&args.topic, args.group.as_deref()), args.partition, args.max, style, out)
            .await;
    }
    let client = &client.within(args.wait);
    let group = Group { name: args.group, start: args.start };
    create(client, &args.topic, &group, out).await?;
    let (mut written, mut receipts_gone, mut too_slow) = (0, 0, 0);
    let mut batch_size = FIRST_BATCH;
    let mut quiet_since = Instant::now();
    let mut has_answered = false;
    let longest_poll = Cell::new(LONGEST_POLL);
    let interrupted = asked_to_stop().shared();
    let is_interrupted = || unconstrained(interrupted.clone()).now_or_never().is_some();
    let waits_for_reader = !args.no_ack && pipe::is_stdout();
    let mut hung_up = pin!(stdout_closed());
    while args.max.is_none_or(|max| written < max) {
        let room = args.max.map_or(batch_size, |max| (max - written).min(batch_size));
        let left = args.wait.map(|wait| wait.saturating_sub(quiet_since.elapsed()));
        let wait = left.unwrap_or(Duration::MAX).min(longest_poll.get());
        let max = usize::try_from(room).unwrap_or(1);
        let asked_at = Instant::now();
        let poll = Poll { wait, partition: args.partition, max, lease: None };
        let mut retry = Retry::of_consumer(left);
        retry.has_answered = has_answered;
        let taken = tokio::select! {
            taken = take(client, (&args.topic, &group), poll, &longest_poll, retry, interrupted.clone()) => taken?,
            // Before the first write, a closed output is noticed by the write itself.
            () = hung_up.as_mut(), if written > 0 => None,
        };
        let Some((Leased { batch, since }, repeated)) = taken else { break };
        has_answered = true;
        if batch.is_empty() {
            if repeated > 0 {
                // No message could arrive while the broker was down, so the quiet time starts again.
                quiet_since = Instant::now();
            }
            if args.wait.is_some_and(|wait| quiet_since.elapsed() >= wait) {
                break;
            }
            if asked_at.elapsed() < wait / 2 {
                tokio::time::sleep(PAUSE.min(wait)).await;
            }
            continue;
        }
        let is_one_and_slow = batch.len() == 1 && since.elapsed() > BATCH_TIME;
        let renewal = (!args.no_ack).then(|| Renewal::begin(client, &args.topic, &group, &receipts(&batch)));
        let (count, wrote) = if waits_for_reader {
            pipe::hand_over(&batch, style, out, is_interrupted)
        } else {
            write_out(&batch, style, out)
        };
        batch_size = next_batch_size(batch_size, batch.len(), since.elapsed());
        drop(renewal);
        let (delivered, left) = batch.split_at(count);
        if !left.is_empty() {
            give_back(client, (&args.topic, &group), left).await;
        }
        written += delivered.len() as u64;
        if !args.no_ack && !delivered.is_empty() {
            let gone =
                ack(client, (&args.topic, &group), delivered, args.wait, interrupted.clone(), out).await?;
            receipts_gone += gone;
            too_slow = if gone > 0 && is_one_and_slow { too_slow + 1 } else { 0 };
        }
        wrote?;
        if too_slow == MOST_TOO_SLOW {
            out.complain("leases end before one message is downloaded; raise the visibility timeout");
            break;
        }
        quiet_since = Instant::now();
    }
    if out.is_terminal() {
        out.remark(counted(written, "message"));
    }
    Ok(Outcome::of(receipts_gone == 0))
}

/// Returns how many messages to ask for next, after `count` messages took `took`. The size grows slowly,
/// because a few quick messages say little about the reader.
fn next_batch_size(before: u64, count: usize, took: Duration) -> u64 {
    let in_time = BATCH_TIME.as_micros() * count as u128 / took.as_micros().max(1);
    u64::try_from(in_time).unwrap_or(u64::MAX).clamp(1, before.saturating_mul(2).min(LARGEST_BATCH))
}

/// Parses a group's start position into the form that the broker accepts.
fn start(text: &str) -> Result<String, String> {
    // As an age, 0 would be now.
    if matches!(text, "earliest" | "latest" | "0") {
        return Ok(text.to_owned());
    }
    unix_ms(text).map(|time| time.to_string())
}

/// Creates the group. Tells the user where a new group starts if `--start` was not given.
async fn create(client: &Client, topic: &str, group: &Group, out: &Output) -> Result<(), ClientError> {
    let Some(name) = &group.name else { return Ok(()) };
    match client.create_group(topic, name, group.start.as_deref()).await {
        Ok(true) if group.start.is_none() => out.remark(format_args!(
            "group {name} is new and begins with the next message; --start earliest begins with the oldest"
        )),
        Err(ClientError::Refused { status: StatusCode::CONFLICT, .. }) if group.start.is_some() => {
            out.remark(format_args!("group {name} has begun elsewhere, so --start changes nothing"));
        }
        // The broker says only once that an expired group has lost messages.
        Err(error) if error.is_lost() || error.status() == Some(StatusCode::GONE) => return Err(error),
        // For any other failure, the first consume reports the reason.
        _ => {}
    }
    Ok(())
}

/// Returns the next messages and the number of retries, or `None` when interrupted. If the request is dropped, the
/// broker releases its leases. Shortens `longest_poll` if a proxy does not wait that long.
async fn take(
    client: &Client,
    (topic, group): (&str, &Group),
    poll: Poll,
    longest_poll: &Cell<Duration>,
    retry: Retry,
    interrupted: impl Future<Output = ()>,
) -> Result<Option<(Leased, u32)>, ClientError> {
    let attempt = || async {
        let begun = Instant::now();
        let poll = Poll { wait: poll.wait.min(longest_poll.get()), ..poll };
        client.consume(topic, group, poll).await.inspect_err(|error| {
            if error.status() == Some(StatusCode::GATEWAY_TIMEOUT)
                && begun.elapsed() >= SHORTEST_PROXY_TIMEOUT
            {
                longest_poll.set(longest_poll.get().min(begun.elapsed() / 2));
            }
        })
    };
    tokio::select! {
        // A signal that came during the last write ends the command before it asks for more.
        biased;
        () = interrupted => Ok(None),
        (batch, repeated) = retry.run(attempt) => Ok(Some((batch?, repeated))),
    }
}

/// Writes all messages at once. Returns how many count as written: all, or none after an error.
fn write_out(batch: &[Message], style: Style, out: &mut Output) -> (usize, io::Result<()>) {
    let wrote = batch.iter().try_for_each(|message| style.write(message, out)).and_then(|()| out.flush());
    (if wrote.is_ok() { batch.len() } else { 0 }, wrote)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_what_the_reader_takes_in_a_second() {
        assert_eq!(next_batch_size(100, 100, Duration::from_secs(4)), 25);
        assert_eq!(next_batch_size(100, 3, Duration::from_secs(60)), 1);
        assert_eq!(next_batch_size(25, 25, Duration::ZERO), 50);
        assert_eq!(next_batch_size(100, 1, Duration::from_micros(50)), 100);
    }
}
