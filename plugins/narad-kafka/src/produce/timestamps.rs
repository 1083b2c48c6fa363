//! Checks the timestamps of a batch against the broker's time, or replaces them by it.

use kafka_protocol::ResponseError;
use narad_broker::NewRecord;

use crate::{admin::RecordRules, batch::Refusal, fault::Fault};

/// The timestamp of a record that has none.
pub(super) const NO_TIME: i64 = -1;

/// Returns the time that all records have now, or [`NO_TIME`] if they keep their own.
pub(super) fn settle(records: &mut [NewRecord], rules: RecordRules, now_ms: i64) -> Result<i64, Refusal> {
    if rules.has_append_time {
        records.iter_mut().for_each(|record| record.created_at_ms = Some(now_ms));
        return Ok(now_ms);
    }
    let first = now_ms.saturating_sub(rules.max_behind_ms);
    let last = now_ms.saturating_add(rules.max_ahead_ms);
    let mut times = records.iter().map(|record| record.created_at_ms.unwrap_or(NO_TIME)).enumerate();
    let Some((index, time)) = times.find(|(_, time)| !(first..=last).contains(time) && *time != NO_TIME)
    else {
        return Ok(NO_TIME);
    };
    let (side, most) =
        if time > last { ("after", rules.max_ahead_ms) } else { ("before", rules.max_behind_ms) };
    let reason = format!(
        "the timestamp {time} is more than {most} ms {side} the broker's time {now_ms} (message.timestamp.{side}.max.ms)"
    );
    Err(Refusal { fault: Fault::new(ResponseError::InvalidTimestamp, reason), record: Some(index) })
}
