//! Reads the messages of a partition in order, and tells the user which offsets it has passed over.

use std::ops::Range;

use crate::{
    client::{
        Client, ClientError, Message,
        cursor::{self, Found},
    },
    output::Output,
    retry::Retry,
};

pub(super) struct Cursor {
    inner: cursor::Cursor,
    has_skipped: bool,
}

impl Cursor {
    pub(super) fn new(client: &Client, topic: &str, partition: u32, offsets: Range<u64>) -> Self {
        Self {
            inner: cursor::Cursor::new(client, Retry::LATER, topic, partition, offsets),
            has_skipped: false,
        }
    }

    /// Returns the next message, or `None` at the end of the offsets, of the partition, or at an open transaction. If it
    /// must ask the broker, it asks for up to `most` messages, 1 to 1000.
    pub(super) async fn next(&mut self, most: u64, out: &Output) -> Result<Option<Message>, ClientError> {
        while let Some(found) = self.inner.next(most).await? {
            match found {
                Found::Message(message) => return Ok(Some(message)),
                Found::Gap(gap) => out.complain(gap),
            }
            self.has_skipped = true;
        }
        Ok(None)
    }

    /// Returns the first offset that was neither returned nor skipped.
    pub(super) fn position(&self) -> u64 {
        self.inner.position()
    }

    pub(super) fn has_skipped(&self) -> bool {
        self.has_skipped
    }
}
