//! Produces messages for one caller.

use crate::{
    Broker, BrokerError, Message,
    security::quotas::Slot,
    shard::idempotency::{FirstRun, IdempotencyKey},
    tasks::run_to_completion,
    users::limits::Payer,
};

/// Produces to one topic. Counts as one produce in flight until it is dropped.
#[derive(Debug)]
pub struct Producer<'a> {
    broker: &'a Broker,
    topic: &'a str,
    request: Option<IdempotencyKey>,
    payer: Payer,
    _slot: Slot,
}

impl<'a> Producer<'a> {
    pub(super) fn new(broker: &'a Broker, topic: &'a str, payer: Payer, slot: Slot) -> Self {
        Self { broker, topic, request: None, payer, _slot: slot }
    }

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
        let payer = self.payer.clone();
        let Some(request) = &self.request else {
            return self.broker.produce_unchecked(self.topic, message, None, payer).await;
        };
        // Most requests have no key. Without the box, their futures would be larger, and each is moved several times.
        let store = |broker: Broker, topic: String, first_run| async move {
            broker.produce_unchecked(&topic, message, Some(first_run), payer).await
        };
        Box::pin(self.once(request, store)).await.map(drop)
    }

    /// Stores 1 to 1000 messages in order, all or none. Returns how many, once they are synced to disk.
    ///
    /// # Errors
    /// `Quota`, as for one message. `Message` names the first refused message. Nothing of the batch is kept then.
    pub async fn produce_batch(&self, messages: Vec<Message>) -> Result<usize, BrokerError> {
        let payer = self.payer.clone();
        let Some(request) = &self.request else {
            return self.broker.produce_batch_unchecked(self.topic, messages, None, payer).await;
        };
        let count = messages.len();
        let store = |broker: Broker, topic: String, first_run| async move {
            broker.produce_batch_unchecked(&topic, messages, Some(first_run), payer).await
        };
        Ok(self.once(request, store).await?.unwrap_or(count))
    }

    /// Runs `store` to its end, even if the caller stops waiting. Returns `None` if the request was stored before.
    async fn once<T: Send + 'static, F: Future<Output = Result<T, BrokerError>> + Send + 'static>(
        &self,
        request: &IdempotencyKey,
        store: impl FnOnce(Broker, String, Box<FirstRun>) -> F,
    ) -> Result<Option<T>, BrokerError> {
        let work = async {
            let Some(first_run) = self.broker.first_run(self.topic, request).await? else { return Ok(None) };
            run_to_completion(store(self.broker.clone(), self.topic.to_owned(), first_run)).await.map(Some)
        };
        // It can wait for a bucket twice: before it stores the messages, and after.
        self.broker.in_time(2, work).await?
    }
}
