//! `narad replay`: reads messages by offset or from a time on, without leases.

use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use narad_core::{internal::time, units::duration};

use crate::{
    client::{Client, cursor::MAX_RUN, ends::Ends},
    cursor::Cursor,
    error::{CliError, Outcome},
    output::Output,
    retry::Retry,
    style::Style,
    topic_text::transaction_text,
};

/// What to read.
#[derive(Debug, Args)]
#[command(
    after_help = "Ends at --to, or at the end of the partition. Waits at an open transaction until it is committed or aborted. \
        Records that aged out or cannot be read are reported on standard error, each run of them on a line, and passed over, and \
        make the exit status 1. So does a --from beyond the end. Output is as with `narad sub`."
)]
pub struct ReplayArgs {
    /// The topic
    topic: String,
    /// The partition; by default all of them, one after the other
    #[arg(long, value_name = "P")]
    partition: Option<u32>,
    /// Begin with this offset; by default with the oldest one
    #[arg(long, value_name = "N", requires = "partition")]
    from: Option<u64>,
    /// Begin with the first message stored at or after a time: an age such as 2h, or a time such as 2026-01-31T10:00:00+01:00
    #[arg(long, value_name = "TIME", value_parser = unix_ms, conflicts_with = "from")]
    from_time: Option<u64>,
    /// End with this offset, inclusive
    #[arg(long, value_name = "M", requires = "partition")]
    to: Option<u64>,
    /// Write each payload byte for byte, then a newline
    #[arg(long)]
    raw: bool,
}

/// Runs the command.
pub(super) async fn run(args: ReplayArgs, client: &Client, out: &mut Output) -> Result<Outcome, CliError> {
    let style = Style::choose(args.raw, out)?;
    let mut complete = true;
    let (topic, _) = Retry::FIRST.run(|| client.topic(&args.topic, args.partition)).await;
    for stats in topic?.partition_stats {
        let partition = stats.index;
        let ends = Ends::new(client, Retry::LATER, &args.topic, partition);
        let stored = match stats.high_watermark {
            Some(end) => stats.oldest_offset.unwrap_or(0)..end,
            // The partition was unavailable. This waits for it, or reports the cause.
            None => ends.stored().await?,
        };
        if stored.is_empty() && args.partition.is_none() {
            continue;
        }
        let end = stored.end;
        let to = args.to.unwrap_or(i64::MAX as u64);
        // The replay is complete only once it has got here. It also shows later messages, but waits for none.
        let goal = end.min(to.saturating_add(1));
        let from = match args.from_time {
            Some(time) => {
                let topic = args.topic.as_str();
                let search = move || client.offset_at(topic, partition, time);
                let mut found = Retry::LATER.run(search).await.0?;
                if found.is_short_of(goal) {
                    wait(ends, partition, goal, out).await?;
                    found = Retry::LATER.run(search).await.0?;
                }
                found.offset
            }
            None => args.from.unwrap_or(stored.start),
        };
        if from > to {
            return Err(CliError::Usage(format!("nothing lies from offset {from} to offset {to}")));
        }
        if args.from.is_some() && from >= end {
            if from > end {
                out.complain(format_args!(
                    "offset {from} lies beyond the end of partition {partition}, which is {end}"
                ));
                return Ok(Outcome::Incomplete);
            }
            out.remark(format_args!(
                "nothing is at offset {from} yet: the end of partition {partition} is {end}"
            ));
        }
        let mut cursor = Cursor::new(client, &args.topic, partition, from..to.saturating_add(1));
        loop {
            match cursor.next(MAX_RUN, out).await? {
                Some(message) => style.write(&message, out)?,
                None if cursor.position() < goal => wait(ends, partition, cursor.position() + 1, out).await?,
                None => break,
            }
        }
        complete &= !cursor.has_skipped();
    }
    Ok(Outcome::of(complete))
}

/// Waits until no open transaction keeps readers from reaching `end`, and tells the user which one does.
async fn wait(ends: Ends<'_>, partition: u32, end: u64, out: &mut Output) -> Result<(), CliError> {
    out.flush()?;
    if let Some(open) = ends.holder(end).await? {
        out.remark(format_args!("partition {partition}: {}", transaction_text(&open)));
    }
    Ok(ends.until_readable(end).await?)
}

/// Parses an age or a point in time. Returns Unix milliseconds.
pub(crate) fn unix_ms(text: &str) -> Result<u64, String> {
    let Ok(ago) = duration::parse(text) else {
        return instant(text).map_err(|error| format!("{error}; or give an age with a unit, such as 2h"));
    };
    let time = SystemTime::now().checked_sub(ago).unwrap_or(UNIX_EPOCH);
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).map_err(|error| error.to_string())
}

/// Parses a point in time. Returns Unix milliseconds.
pub(crate) fn instant(text: &str) -> Result<u64, String> {
    let time = if is_small(text) { Err(time::TimeError::Malformed) } else { time::parse(text) };
    time.map(i64::unsigned_abs).map_err(|error| error.to_string())
}

/// Returns true for a number that is meant as an offset, a year or a duration without its unit, and not as a time in 1970.
pub(crate) fn is_small(text: &str) -> bool {
    text.trim().parse::<u64>().is_ok_and(|number| number < 100_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_absolute_or_a_while_ago() {
        let now = || u64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
        assert_eq!(unix_ms("2023-11-14T22:13:20Z"), Ok(1_700_000_000_000));
        assert_eq!(unix_ms("2023-11-14T23:13:20+01:00"), Ok(1_700_000_000_000));
        assert!(unix_ms("1700000000").unwrap_err().contains("seconds"));
        let before = now();
        let found = unix_ms("1h30m").unwrap();
        assert!((before..=now()).contains(&(found + 5_400_000)), "{found}");
        assert_eq!(unix_ms("36500d"), Ok(0), "before 1970");
        for text in ["yesterday", "-1h", "2023-11-14", "17"] {
            assert!(unix_ms(text).unwrap_err().contains("2026-01-31T09:00:00Z"), "{text}");
        }
    }
}
