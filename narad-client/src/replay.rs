//! Reads stored messages in order, without leases. It never passes over a message in silence.

use std::{
    collections::VecDeque,
    time::{Duration, SystemTime},
};

use hyper::StatusCode;
use tokio::time::{Instant, sleep_until};

use crate::{
    Client, Error, ErrorKind, Message,
    internal::{
        ClientError,
        cursor::{Cursor, Found, MAX_RUN},
        ends::{Ends, refusal},
    },
    start::unix_ms,
};

/// How long the broker may hold the question for more messages. No usual proxy has a shorter timeout.
const FOLLOW_WAIT: Duration = Duration::from_secs(10);

/// The least time between two such questions without news. A broker that shuts down answers at once.
const PAUSE: Duration = Duration::from_millis(100);

/// Reads a topic, one partition after the other. It does not move any consumer group.
///
/// It ends where the topic ended at the first call of [`next`](Self::next), unless it [follows](Self::follow) the topic.
/// At an open transaction of Kafka, it waits until that is committed or aborted.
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
    follows: bool,
    /// `None` before the first call.
    progress: Option<Progress>,
}

#[derive(Debug)]
struct Progress {
    topic_id: String,
    /// The partitions to read next, and where to stop in each. An end is unknown if its partition was unavailable.
    left: VecDeque<(u32, Option<u64>)>,
    /// The position in the first of them.
    cursor: Option<Cursor>,
    /// The next offset of each partition, or `None` if the replay has not been there.
    next: Vec<Option<u64>>,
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
            follows: false,
            progress: None,
        }
    }
}

impl Replay {
    /// Reads only this partition.
    pub fn partition(self, partition: u32) -> Self {
        Self { partition: Some(partition), progress: None, ..self }
    }

    /// Begins at this offset of the [`partition`](Self::partition).
    pub fn offset(self, offset: u64) -> Self {
        Self { begin: Begin::Offset(offset), progress: None, ..self }
    }

    /// Begins with the first message that was committed at or after this time.
    pub fn since(self, time: SystemTime) -> Self {
        Self { begin: Begin::Time(time), progress: None, ..self }
    }

    /// Waits for new messages at the end, also in partitions that are added later. The replay then never ends.
    pub fn follow(self) -> Self {
        Self { follows: true, ..self }
    }

    /// Returns the next message, or `None` at the end. After an error, or if you drop the call, the next call goes on
    /// where this one ended.
    ///
    /// # Errors
    /// `Skipped` names offsets that retention has deleted, or that are damaged. Those that compaction has removed are no
    /// error. `NotFound` if there is no such topic, and `Invalid` for an offset without a partition. `Conflict` for an
    /// offset beyond the end, as after the restore of a backup: new messages will get offsets that the caller has passed.
    /// `Conflict` also if a partition loses its end during the replay.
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
        let Self { client, topic, partition: selected, begin, follows, progress } = self;
        let progress = match progress {
            Some(progress) => progress,
            None => progress.insert(Progress::at_start(client, topic, *selected).await?),
        };
        loop {
            let Some(&(partition, end)) = progress.left.front() else {
                if !*follows {
                    return Ok(None);
                }
                progress.wait_for_more(client, topic, *selected).await?;
                continue;
            };
            let cursor = match &mut progress.cursor {
                Some(cursor) => cursor,
                cursor @ None => {
                    let begin = progress
                        .next
                        .get(partition as usize)
                        .copied()
                        .flatten()
                        .map_or(*begin, Begin::Offset);
                    cursor.insert(Box::pin(open(client, topic, partition, begin, end)).await?)
                }
            };
            if let Some(found) = cursor.next(MAX_RUN).await? {
                return Ok(Some((partition, found)));
            }
            // A replay that follows reads the other partitions meanwhile, and comes back to this one.
            if !*follows && !cursor.is_finished() {
                let ends = Ends::new(&client.api, client.retry(), topic, partition);
                Box::pin(ends.until_readable(cursor.position() + 1)).await?;
                continue;
            }
            if let Some(next) = progress.next.get_mut(partition as usize) {
                *next = Some(cursor.position());
            }
            progress.cursor = None;
            progress.left.pop_front();
        }
    }
}

impl Progress {
    async fn at_start(client: &Client, topic: &str, selected: Option<u32>) -> Result<Self, ClientError> {
        let topic = client.retry().run(|| client.api.topic(topic, selected)).await.0?;
        Ok(Self {
            topic_id: topic.id,
            left: topic.partition_stats.iter().map(|stats| (stats.index, stats.high_watermark)).collect(),
            cursor: None,
            next: vec![None; topic.partitions as usize],
        })
    }

    /// Fills `left` with the partitions that have grown, if any do within [`FOLLOW_WAIT`].
    async fn wait_for_more(
        &mut self,
        client: &Client,
        topic: &str,
        selected: Option<u32>,
    ) -> Result<(), ClientError> {
        let earliest_next = Instant::now() + PAUSE;
        let followed = client.retry().run(|| client.api.follow(topic, &self.next, FOLLOW_WAIT)).await.0?;
        if followed.id != self.topic_id {
            return Err(refusal(
                StatusCode::NOT_FOUND,
                format!("{topic} was deleted, and another topic has its name"),
            ));
        }
        if followed.partitions.is_empty() {
            sleep_until(earliest_next).await;
        }
        for grown in followed.partitions {
            let count = self.next.len().max(grown.partition as usize + 1);
            self.next.resize(count, selected.is_none().then_some(0));
            if selected.is_none_or(|selected| selected == grown.partition) {
                self.left.push_back((grown.partition, Some(grown.high_watermark)));
            }
        }
        Ok(())
    }
}

/// Returns a cursor for one partition, up to `end` or else its current end.
async fn open(
    client: &Client,
    topic: &str,
    partition: u32,
    begin: Begin,
    end: Option<u64>,
) -> Result<Cursor, ClientError> {
    let api = &client.api;
    let ends = Ends::new(api, client.retry(), topic, partition);
    let end = match end {
        Some(end) => end,
        None => ends.stored().await?.end,
    };
    let first = match begin {
        // Retention may have deleted messages while earlier partitions were read.
        Begin::Oldest => ends.stored().await?.start,
        Begin::Offset(offset) if offset > end => {
            let reason =
                format!("offset {offset} lies beyond the end of partition {partition}, which is {end}");
            return Err(refusal(StatusCode::CONFLICT, reason));
        }
        Begin::Offset(offset) => offset,
        Begin::Time(time) => {
            let search = move || api.offset_at(topic, partition, unix_ms(time));
            let mut found = client.retry().run(search).await.0?;
            if found.is_short_of(end) {
                ends.until_readable(end).await?;
                found = client.retry().run(search).await.0?;
            }
            found.offset
        }
    };
    Ok(Cursor::new(api, client.retry(), topic, partition, first..end))
}
