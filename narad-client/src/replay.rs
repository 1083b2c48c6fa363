//! Reads stored messages in order, without leases. It never passes over a message in silence.

use std::{
    collections::VecDeque,
    time::{Duration, SystemTime},
};

use hyper::StatusCode;

use crate::{
    Client, Error, ErrorKind, Message,
    internal::{
        ClientError,
        cursor::{Cursor, Found, MAX_RUN},
        model::PartitionStats,
    },
    start::unix_ms,
};

/// How long to wait for messages that the broker has accepted and not yet committed to their partition.
const COMMIT_WAIT: Duration = Duration::from_secs(2);

/// Reads a topic, one partition after the other. It does not move any consumer group.
///
/// It ends where the topic ended at the first call of [`next`](Self::next).
///
/// ```no_run
/// # async fn example(client: narad_client::Client) -> Result<(), narad_client::Error> {
/// let mut replay = client.replay("orders").partition(0).offset(120);
/// while let Some(message) = replay.next().await? {
///     println!("{}: {} bytes", message.offset, message.payload.len());
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use]
pub struct Replay {
    client: Client,
    topic: String,
    partition: Option<u32>,
    begin: Begin,
    /// The partitions that are not read to their end. `None` before the first call.
    left: Option<VecDeque<PartitionStats>>,
    /// The position in the first of them.
    cursor: Option<Cursor>,
}

#[derive(Debug, Clone, Copy)]
enum Begin {
    Oldest,
    Offset(u64),
    Time(SystemTime),
}

impl Client {
    /// Reads a topic again, by default from the oldest message of each partition.
    pub fn replay(&self, topic: &str) -> Replay {
        Replay {
            client: self.clone(),
            topic: topic.to_owned(),
            partition: None,
            begin: Begin::Oldest,
            left: None,
            cursor: None,
        }
    }
}

impl Replay {
    /// Reads only this partition.
    pub fn partition(self, partition: u32) -> Self {
        Self { partition: Some(partition), left: None, cursor: None, ..self }
    }

    /// Begins at this offset of the [`partition`](Self::partition).
    pub fn offset(self, offset: u64) -> Self {
        Self { begin: Begin::Offset(offset), left: None, cursor: None, ..self }
    }

    /// Begins with the first message that was committed at or after this time.
    pub fn since(self, time: SystemTime) -> Self {
        Self { begin: Begin::Time(time), left: None, cursor: None, ..self }
    }

    /// Returns the next message, or `None` at the end. After an error, the next call goes on where this one ended.
    ///
    /// # Errors
    /// `Skipped` names offsets that retention has deleted, or that are damaged. Those that compaction has removed are no
    /// error. `NotFound` if there is no such topic, and `Invalid` for an offset without a partition. `Conflict` for an
    /// offset beyond the end, as after the restore of a backup: new messages will get offsets that the caller has passed.
    pub async fn next(&mut self) -> Result<Option<Message>, Error> {
        if matches!(self.begin, Begin::Offset(_)) && self.partition.is_none() {
            return Err(Error::new(ErrorKind::Invalid, "offset needs a partition"));
        }
        match self.find().await.map_err(Error::of_read)? {
            None => Ok(None),
            Some((_, Found::Message(message))) => Ok(Some(Message::of(message))),
            Some((partition, Found::Gap(gap))) => {
                Err(Error::new(ErrorKind::Skipped, format!("partition {partition}, {gap}")))
            }
        }
    }

    async fn find(&mut self) -> Result<Option<(u32, Found)>, ClientError> {
        let Self { client, topic, partition, begin, left, cursor } = self;
        let left = match left {
            Some(left) => left,
            None => {
                let (described, _) = client.retry().run(|| client.api.topic(topic, *partition)).await;
                left.insert(described?.partition_stats.into())
            }
        };
        while let Some(stats) = left.front() {
            let open = match cursor {
                Some(open) => open,
                None => cursor.insert(Box::pin(open(client, topic, stats, *begin)).await?),
            };
            if let Some(found) = open.next(MAX_RUN).await? {
                return Ok(Some((stats.index, found)));
            }
            *cursor = None;
            left.pop_front();
        }
        Ok(None)
    }
}

/// Returns a cursor for one partition. `stats` are from the start of the replay.
async fn open(
    client: &Client,
    topic: &str,
    stats: &PartitionStats,
    begin: Begin,
) -> Result<Cursor, ClientError> {
    let api = &client.api;
    // Retention may have deleted messages while earlier partitions were read.
    let current = client.retry().run(|| current_stats(client, topic, stats.index)).await.0?;
    let end = end_of(stats).or_else(|| end_of(&current));
    if let Begin::Offset(offset) = begin
        && let Some(end) = end.filter(|end| *end < offset)
    {
        return Err(ClientError::Refused {
            status: StatusCode::CONFLICT,
            message: format!(
                "offset {offset} lies beyond the end of partition {}, which is {end}",
                stats.index
            ),
            retry_after: None,
        });
    }
    if end > current.high_watermark
        && let Some(last) = end.and_then(|end| end.checked_sub(1))
    {
        client.retry().run(|| api.wait_for_offset(topic, stats.index, last, COMMIT_WAIT)).await.0?;
    }
    let first = match begin {
        Begin::Oldest => current.oldest_offset.unwrap_or(0),
        Begin::Offset(offset) => offset,
        Begin::Time(time) => {
            client.retry().run(|| api.offset_at(topic, stats.index, unix_ms(time))).await.0?
        }
    };
    Ok(Cursor::new(api, client.retry(), topic, stats.index, first..end.unwrap_or(0)))
}

/// Returns the figures of a partition. Fails with 503, as a read would, if the partition has none.
async fn current_stats(client: &Client, topic: &str, partition: u32) -> Result<PartitionStats, ClientError> {
    let stats = client.api.topic(topic, Some(partition)).await?.partition_stats.pop();
    stats.filter(|stats| stats.high_watermark.is_some()).ok_or_else(|| ClientError::Refused {
        status: StatusCode::SERVICE_UNAVAILABLE,
        message: format!("partition {partition} of {topic} is unavailable"),
        retry_after: None,
    })
}

/// Returns where a partition ends, or `None` if it is unavailable.
fn end_of(stats: &PartitionStats) -> Option<u64> {
    // The lag includes accepted messages that are still on their way. A replay right after a flush must have them.
    let accepted = stats.consumer_offset.zip(stats.lag_messages).map(|(from, lag)| from.saturating_add(lag));
    Some(stats.high_watermark?.max(accepted.unwrap_or(0)))
}
