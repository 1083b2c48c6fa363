//! Produces messages for one caller.

use std::ops::Range;

use narad_core::{format::Offset, identity::PartitionId};
use narad_meta::Action;
use narad_security::quotas::Slot;

use super::Session;
use crate::{
    BrokerError,
    messages::{Message, MessageList, Payer},
    shard::IdempotencyKey,
};

/// Produces to one topic. Counts as one produce in flight until it is dropped.
#[derive(Debug)]
pub struct Producer<'a> {
    pub(super) session: &'a Session,
    pub(super) topic: &'a str,
    pub(super) request: Option<IdempotencyKey>,
    pub(super) payer: Payer,
    _slot: Slot,
}

impl Session {
    /// Begins to produce to `topic`.
    ///
    /// # Errors
    /// `Forbidden`; `TooManyInFlight`.
    pub fn producer<'a>(&'a self, topic: &'a str) -> Result<Producer<'a>, BrokerError> {
        self.check(Action::Produce, topic)?;
        let slot = self.parts.users.produces.take(self.identity())?;
        Ok(Producer { session: self, topic, request: None, payer: self.payer(), _slot: slot })
    }
}

impl<'a> Producer<'a> {
    /// Makes the next produce idempotent. If the same request was accepted in the last 10 minutes, the produce stores
    /// nothing and returns the original result.
    #[must_use]
    pub fn idempotent(self, request: IdempotencyKey) -> Self {
        Self { request: Some(request), ..self }
    }

    /// Stores one message. When this returns `Ok`, the message is synced to disk and survives a power loss.
    ///
    /// # Errors
    /// `Quota` if a quota of the topic or of a user is used up. After an error, nothing of the message is kept.
    pub async fn produce(&self, message: Message) -> Result<(), BrokerError> {
        self.send([message]).await.map_err(BrokerError::without_index)
    }

    /// Stores 1 to 1000 messages in order, all or none. Returns how many, once they are synced to disk.
    ///
    /// # Errors
    /// `Quota`, as for one message. `Message` names the first refused message. Nothing of the batch is kept then.
    pub async fn produce_batch(&self, messages: Vec<Message>) -> Result<usize, BrokerError> {
        let count = messages.len();
        self.send(messages).await.map(|()| count)
    }

    /// Commits 1 to 1000 messages to `partition`, all or none, and returns their offsets once they are synced to disk.
    ///
    /// The messages follow each other without a gap, behind every message of the partition whose produce has returned.
    /// They never go to another partition, whatever their keys are. So unlike [`produce_batch`](Self::produce_batch),
    /// this waits while the partition is slow, and fails while it fails. If the future is dropped, the messages may
    /// still be committed.
    ///
    /// # Errors
    /// As [`produce_batch`](Self::produce_batch). `Invalid` for a partition that the topic does not have, for a message
    /// that names another one, and after [`idempotent`](Self::idempotent). `Overloaded` if earlier messages do not
    /// reach the partition in time; `ProduceLog` if the partition fails.
    pub async fn append(
        &self,
        partition: PartitionId,
        messages: Vec<Message>,
    ) -> Result<Range<Offset>, BrokerError> {
        if self.request.is_some() {
            return Err(BrokerError::invalid(
                "Idempotency-Key",
                "an append takes none: a repeat could not get the offsets",
            ));
        }
        self.session.parts.messages.append(self.topic, partition, None, messages, &self.payer).await
    }

    /// Like [`append`](Self::append), but only if the first message gets the offset `expected`. Of callers that expect
    /// the same offset, at most one succeeds, also across a takeover. So a repeat never stores the messages twice.
    ///
    /// # Errors
    /// `WrongOffset`, with the next offset; nothing was kept. Otherwise as `append`.
    pub async fn append_at(
        &self,
        partition: PartitionId,
        expected: Offset,
        messages: Vec<Message>,
    ) -> Result<Range<Offset>, BrokerError> {
        if self.request.is_some() {
            return Err(BrokerError::invalid(
                "Idempotency-Key",
                "not together with expected_offset, which refuses a repeat by itself",
            ));
        }
        let append =
            self.session.parts.messages.append(self.topic, partition, Some(expected), messages, &self.payer);
        Box::pin(append).await
    }

    async fn send(&self, batch: impl MessageList) -> Result<(), BrokerError> {
        let messages = &self.session.parts.messages;
        match &self.request {
            None => messages.produce(self.topic, batch, &self.payer, None).await,
            Some(key) => messages.produce_once(self.topic, Vec::from_iter(batch), &self.payer, key).await,
        }
    }
}
