//! `narad sub --peek`: shows waiting messages without leasing them.
//!
//! It reads each partition by replay, from the consumers' position on, so the oldest unacked message comes first.
//! Messages behind it are shown even if a consumer has leased them or acked them out of order.

use std::collections::VecDeque;

use serde_json::Value;

use crate::{
    client::{Client, Replayed, model::PartitionStats},
    error::{CliError, Outcome},
    gaps::Gaps,
    output::Output,
    retry::Retry,
    style::Style,
};

/// How many messages to show by default.
const DEFAULT_MAX: u64 = 10;

/// The position in a partition.
struct Place {
    partition: u32,
    next: u64,
    end: u64,
    gaps: Gaps,
}

impl Place {
    fn new(stats: &PartitionStats) -> Self {
        let oldest = stats.oldest_offset.unwrap_or(0);
        Self {
            partition: stats.index,
            // An older broker does not report its consumers' position.
            next: stats.consumer_offset.unwrap_or(oldest).max(oldest),
            end: stats.high_watermark.unwrap_or(0),
            gaps: Gaps::default(),
        }
    }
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
    let stats = client.topic_of_group(topic, partition, group).await?.partition_stats;
    let mut places: VecDeque<Place> = stats.iter().map(Place::new).collect();
    let (mut shown, mut complete) = (0, true);
    for stats in stats.iter().filter(|stats| stats.status.as_deref() == Some("unavailable")) {
        let reason = stats.rest.get("reason").and_then(Value::as_str).unwrap_or("it is unavailable");
        out.complain(format_args!("partition {} cannot be read: {reason}", stats.index));
        complete = false;
    }
    while let (true, Some(mut place)) = (shown < max, places.pop_front()) {
        let found = if place.next < place.end {
            Retry::BUSY.run(|| client.replay(topic, place.partition, place.next)).await.0?
        } else {
            Replayed::End
        };
        match found {
            Replayed::End => place.gaps.report(out),
            Replayed::Record(message) => {
                place.gaps.report(out);
                style.write(&message, out)?;
                shown += 1;
                place.next += 1;
                places.push_back(place);
            }
            Replayed::Gone(why) => {
                complete = false;
                place.gaps.pass_over(place.next, why, out);
                place.next += 1;
                places.push_front(place);
            }
        }
    }
    places.iter_mut().for_each(|place| place.gaps.report(out));
    if out.is_terminal() {
        out.remark(format_args!(
            "{}, none of them leased",
            narad_core::units::count::counted(shown, "message")
        ));
    }
    Ok(Outcome::of(complete))
}
