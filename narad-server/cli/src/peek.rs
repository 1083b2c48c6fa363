//! `narad sub --peek`: shows waiting messages without leasing them.
//!
//! It reads each partition by replay, from the consumers' position on, so the oldest unacked message comes first.
//! Messages behind it are shown even if a consumer has leased them or acked them out of order.

use std::{collections::VecDeque, ops::Range};

use serde_json::Value;

use crate::{
    client::{Client, model::PartitionStats},
    cursor::Cursor,
    error::{CliError, Outcome},
    output::Output,
    retry::Retry,
    style::Style,
};

/// How many messages to show by default.
const DEFAULT_MAX: u64 = 10;
/// About how many messages of all partitions are in memory at a time.
const MOST_FETCHED: u64 = 100;

/// Returns the offsets from the consumers' position to the end of a partition, if there are any.
fn waiting(stats: &PartitionStats) -> Option<Range<u64>> {
    let first = stats.consumer_offset.max(stats.oldest_offset).unwrap_or(0);
    Some(first..stats.high_watermark?).filter(|offsets| !offsets.is_empty())
}

/// Shows up to `max` messages, taking from the partitions in turn.
pub(super) async fn run(
    client: &Client,
    (topic, group): (&str, Option<&str>),
    partition: Option<u32>,
    max: Option<u64>,
    style: Style,
    out: &mut Output,
) -> Result<Outcome, CliError> {
    let max = max.unwrap_or(DEFAULT_MAX);
    let (described, _) = Retry::FIRST.run(|| client.topic_of_group(topic, partition, group)).await;
    let stats = described?.partition_stats;
    let mut cursors: VecDeque<_> = stats
        .iter()
        .filter_map(|stats| Some(Cursor::new(client, topic, stats.index, waiting(stats)?)))
        .collect();
    let (mut shown, mut complete) = (0, true);
    for stats in stats.iter().filter(|stats| stats.status.as_deref() == Some("unavailable")) {
        let reason = stats.rest.get("reason").and_then(Value::as_str).unwrap_or("it is unavailable");
        out.complain(format_args!("partition {} cannot be read: {reason}", stats.index));
        complete = false;
    }
    while shown < max
        && let Some(mut cursor) = cursors.pop_front()
    {
        let share = (max - shown).min(MOST_FETCHED).div_ceil(cursors.len() as u64 + 1);
        let message = cursor.next(share, out).await?;
        complete &= !cursor.has_skipped();
        if let Some(message) = message {
            style.write(&message, out)?;
            shown += 1;
            cursors.push_back(cursor);
        }
    }
    if out.is_terminal() {
        out.remark(format_args!(
            "{}, none of them leased",
            narad_core::internal::count::counted(shown, "message")
        ));
    }
    Ok(Outcome::of(complete))
}
