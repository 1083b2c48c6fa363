//! Sends a batch in the binary form.

use bytes::Bytes;
use hyper::{Method, header::CONTENT_TYPE};

use super::{Accepted, BINARY};
use crate::internal::{
    Client, Result,
    http::{Request, Success},
    messages::IDEMPOTENCY_KEY,
};

/// The body of a produce, for all its attempts.
#[derive(Debug)]
pub struct Batch {
    messages: u64,
    body: Bytes,
}

impl Batch {
    /// Makes a batch of a `body` with this number of `messages`.
    pub fn new(messages: u64, body: Bytes) -> Self {
        Self { messages, body }
    }
}

impl Client {
    /// Produces a batch, all messages or none. When this returns, they are synced to disk. A repeat with the same
    /// idempotency `key` stores nothing.
    pub async fn produce_batch(&self, topic: &str, key: &str, batch: &Batch) -> Result<Accepted> {
        let answer = self.send(self.batch_request(topic, batch)?.header(IDEMPOTENCY_KEY, key)).await?;
        self.check_accepted(&answer.body, batch.messages).map(|()| Accepted::new(answer.body))
    }

    pub(in crate::internal) fn batch_request(&self, topic: &str, batch: &Batch) -> Result<Request> {
        let request = self.request(Method::POST, &["topics", topic, "produce", "batch"])?;
        Ok(request
            .header(CONTENT_TYPE.as_str(), BINARY)
            .body(batch.body.clone())
            .expecting(Success::ACCEPTED))
    }
}
