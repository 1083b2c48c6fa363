//! Reads the messages of a partition in order, without leases. Reports skipped offsets as ranges, so that a damaged
//! segment takes one line and not a million.

use std::{collections::VecDeque, fmt, ops::Range};

use super::{Client, ClientError, Message, Run, retry::Retry};

/// The most messages that a broker returns at once.
pub const MAX_RUN: u64 = 1000;

/// What comes next in a partition.
#[derive(Debug)]
pub enum Found {
    Message(Message),
    Gap(Gap),
}

/// Offsets whose messages were deleted or cannot be read.
#[derive(Debug)]
pub struct Gap {
    first: u64,
    last: u64,
    why: String,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last, why } = self;
        if first == last {
            write!(f, "offset {first}: passed over: {why}")
        } else {
            write!(f, "offsets {first} to {last}: passed over: {why}")
        }
    }
}

#[derive(Debug)]
pub struct Cursor {
    client: Client,
    retry: Retry,
    topic: String,
    partition: u32,
    /// The offsets that were neither returned nor skipped yet.
    left: Range<u64>,
    /// What remains of the last answer.
    fetched: VecDeque<Message>,
    /// The offset after those that the last answer covers.
    fetched_to: u64,
    /// True if compaction has removed the offsets that the last answer leaves out. They are no loss.
    is_compacted: bool,
    /// True if the last answer had no message, and the caller has not heard that yet.
    has_run_dry: bool,
}

impl Cursor {
    pub fn new(client: &Client, retry: Retry, topic: &str, partition: u32, offsets: Range<u64>) -> Self {
        Self {
            client: client.clone(),
            retry,
            topic: topic.to_owned(),
            partition,
            left: offsets,
            fetched: VecDeque::new(),
            fetched_to: 0,
            is_compacted: false,
            has_run_dry: false,
        }
    }

    /// Returns what comes next. If it must ask the broker, it asks for up to `most` messages, 1 to 1000.
    ///
    /// Returns `None` at the end of the offsets, and where the broker has no more for now: at the end of the partition, or
    /// at an open transaction. The next call then asks again.
    pub async fn next(&mut self, most: u64) -> Result<Option<Found>, ClientError> {
        while !self.left.is_empty() {
            let resume = self.fetched.front().map_or(self.fetched_to, |message| message.offset);
            if resume > self.left.start && self.is_compacted {
                self.left.start = resume;
            } else if resume > self.left.start {
                return Ok(Some(Found::Gap(self.skip_to(resume.min(self.left.end)).await?)));
            } else if let Some(message) = self.fetched.pop_front() {
                self.left.start += 1;
                return Ok(Some(Found::Message(message)));
            } else if std::mem::take(&mut self.has_run_dry) {
                break;
            } else {
                self.fetch(most).await?;
            }
        }
        Ok(None)
    }

    /// Returns the first offset that was neither returned nor skipped.
    pub fn position(&self) -> u64 {
        self.left.start
    }

    /// Returns true if all offsets were returned or skipped.
    pub(crate) fn is_finished(&self) -> bool {
        self.left.is_empty()
    }

    async fn fetch(&mut self, most: u64) -> Result<(), ClientError> {
        let Run { messages, next_offset, is_compacted } = self.read_run(most).await?;
        self.is_compacted = is_compacted;
        self.has_run_dry = messages.is_empty();
        self.fetched = messages.into();
        self.fetched_to = next_offset;
        Ok(())
    }

    async fn read_run(&self, most: u64) -> Result<Run, ClientError> {
        let Range { start, end } = self.left;
        self.retry
            .run(|| self.client.read_run(&self.topic, self.partition, start, most.min(end - start)))
            .await
            .0
    }

    /// Passes over the offsets before `resume`, which the broker left out. Asks the broker for the reason.
    async fn skip_to(&mut self, resume: u64) -> Result<Gap, ClientError> {
        let (first, last) = (self.left.start, resume - 1);
        let why = self.retry.run(|| self.client.why_gone(&self.topic, self.partition, first)).await.0?;
        let why = why.unwrap_or_else(|| "left out by the broker".to_owned());
        self.left.start = resume;
        Ok(Gap { first, last, why })
    }
}
