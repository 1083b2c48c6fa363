//! Reads the messages of a partition in order, without leases. Reports skipped offsets as ranges, so that a damaged
//! segment takes one line and not a million.

use std::{collections::VecDeque, ops::Range};

use hyper::StatusCode;

use crate::{
    client::{Client, ClientError, Message, Replayed, Run},
    output::Output,
    retry::Retry,
};

pub(super) struct Cursor<'a> {
    client: &'a Client,
    topic: &'a str,
    partition: u32,
    /// The offsets that were neither returned nor skipped yet.
    left: Range<u64>,
    /// What remains of the last answer.
    fetched: VecDeque<Message>,
    /// The offset after those that the last answer covers.
    fetched_to: u64,
    /// True if compaction has removed the offsets that the last answer leaves out. They are no loss.
    is_compacted: bool,
    has_skipped: bool,
    /// False for an older broker, which refuses to return several messages.
    has_runs: bool,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(client: &'a Client, topic: &'a str, partition: u32, offsets: Range<u64>) -> Self {
        Self {
            client,
            topic,
            partition,
            left: offsets,
            fetched: VecDeque::new(),
            fetched_to: 0,
            is_compacted: false,
            has_skipped: false,
            has_runs: true,
        }
    }

    /// Returns the next message, or `None` at the end of the offsets or of the partition. If it must ask the broker, it
    /// asks for up to `most` messages, 1 to 1000.
    pub(super) async fn next(&mut self, most: u64, out: &Output) -> Result<Option<Message>, ClientError> {
        while !self.left.is_empty() {
            let resume = self.fetched.front().map_or(self.fetched_to, |message| message.offset);
            if resume > self.left.start && self.is_compacted {
                self.left.start = resume;
            } else if resume > self.left.start {
                self.skip_to(resume.min(self.left.end), out).await?;
            } else if let Some(message) = self.fetched.pop_front() {
                self.left.start += 1;
                return Ok(Some(message));
            } else {
                self.fetch(most).await?;
            }
        }
        Ok(None)
    }

    pub(super) fn has_skipped(&self) -> bool {
        self.has_skipped
    }

    async fn fetch(&mut self, most: u64) -> Result<(), ClientError> {
        let run = if self.has_runs { self.read_run(most).await } else { self.read_one().await };
        match run {
            Ok(Run { messages, next_offset, is_compacted }) => {
                self.is_compacted = is_compacted;
                if messages.is_empty() {
                    self.left.end = self.left.end.min(next_offset);
                }
                (self.fetched, self.fetched_to) = (messages.into(), next_offset);
            }
            Err(error) if self.has_runs && error.status() == Some(StatusCode::BAD_REQUEST) => {
                self.has_runs = false
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn read_run(&self, most: u64) -> Result<Run, ClientError> {
        let Range { start, end } = self.left;
        Retry::LATER
            .run(|| self.client.read_run(self.topic, self.partition, start, most.min(end - start)))
            .await
            .0
    }

    async fn read_one(&self) -> Result<Run, ClientError> {
        for offset in self.left.clone() {
            match self.replay(offset).await? {
                Replayed::Record(message) => {
                    return Ok(Run { messages: vec![message], next_offset: offset + 1, is_compacted: false });
                }
                Replayed::End => {
                    return Ok(Run { messages: Vec::new(), next_offset: offset, is_compacted: false });
                }
                Replayed::Gone(_) => {}
            }
        }
        Ok(Run { messages: Vec::new(), next_offset: self.left.end, is_compacted: false })
    }

    async fn replay(&self, offset: u64) -> Result<Replayed, ClientError> {
        Retry::LATER.run(|| self.client.replay(self.topic, self.partition, offset)).await.0
    }

    /// Reports that the broker left out the offsets before `resume`. Asks the broker for the reason.
    async fn skip_to(&mut self, resume: u64, out: &Output) -> Result<(), ClientError> {
        let (first, last) = (self.left.start, resume - 1);
        let why = match self.replay(first).await? {
            Replayed::Gone(why) => why,
            Replayed::Record(_) | Replayed::End => "left out by the broker".to_owned(),
        };
        if first == last {
            out.complain(format_args!("offset {first}: passed over: {why}"));
        } else {
            out.complain(format_args!("offsets {first} to {last}: passed over: {why}"));
        }
        (self.left.start, self.has_skipped) = (resume, true);
        Ok(())
    }
}
