//! Where a partition ends, and how far it can be read now.
//!
//! The broker ends each read and each search at the oldest open transaction. A reader must not take that for the end of
//! the partition: accepted messages can lie behind it.

use std::{ops::Range, time::Duration};

use hyper::StatusCode;
use serde_json::Value;
use tokio::time::sleep;

use super::{Client, ClientError, retry::Retry};

/// The time between two questions whether a transaction has ended.
const PAUSE: Duration = Duration::from_millis(250);

/// Asks the broker about one partition. Each call fails with 503, as a read would, if the partition stays unavailable.
#[derive(Debug, Clone, Copy)]
pub struct Ends<'a> {
    client: &'a Client,
    retry: Retry,
    topic: &'a str,
    partition: u32,
}

impl<'a> Ends<'a> {
    /// Sends no request yet.
    pub fn new(client: &'a Client, retry: Retry, topic: &'a str, partition: u32) -> Self {
        Self { client, retry, topic, partition }
    }

    /// Returns the offsets that the partition has, also those behind an open transaction.
    pub async fn stored(self) -> Result<Range<u64>, ClientError> {
        let (stored, _) = self.retry.run(move || self.ask()).await.0?;
        Ok(stored)
    }

    /// Returns the open transaction that keeps readers from reaching `end`, as the broker describes it.
    ///
    /// # Errors
    /// 409 if the partition now ends before `end`, as after the restore of a backup.
    pub async fn holder(self, end: u64) -> Result<Option<Value>, ClientError> {
        let (stored, open) = self.retry.run(move || self.ask()).await.0?;
        if stored.end < end {
            let reason = format!(
                "partition {} has lost its end during the replay, and now ends at offset {}",
                self.partition, stored.end
            );
            return Err(refusal(StatusCode::CONFLICT, reason));
        }
        Ok(open.filter(|open| open.get("stable_offset").and_then(Value::as_u64) < Some(end)))
    }

    /// Waits until there is no [`holder`](Self::holder). It begins with a pause, so a caller can repeat it in a loop.
    pub async fn until_readable(self, end: u64) -> Result<(), ClientError> {
        loop {
            sleep(PAUSE).await;
            if self.holder(end).await?.is_none() {
                return Ok(());
            }
        }
    }

    /// Returns the stored offsets, and the oldest open transaction.
    async fn ask(self) -> Result<(Range<u64>, Option<Value>), ClientError> {
        let Self { client, topic, partition, .. } = self;
        let stats = client.topic(topic, Some(partition)).await?.partition_stats.pop();
        if let Some(stats) = &stats
            && let Some(end) = stats.high_watermark
        {
            return Ok((stats.oldest_offset.unwrap_or(0)..end, stats.rest.get("open_transaction").cloned()));
        }
        let reason = stats.as_ref().and_then(|stats| stats.rest.get("reason")).and_then(Value::as_str);
        let reason = reason.unwrap_or("the broker gives no reason");
        let message = format!("partition {partition} of {topic} is unavailable: {reason}");
        Err(refusal(StatusCode::SERVICE_UNAVAILABLE, message))
    }
}

/// Returns an error that counts as an answer of the broker with this status.
pub(crate) fn refusal(status: StatusCode, message: String) -> ClientError {
    ClientError::Refused { status, message, retry_after: None }
}
