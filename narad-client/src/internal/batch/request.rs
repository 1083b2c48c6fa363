//! Sends a batch in the binary form.

use bytes::Bytes;
use hyper::{Method, header::CONTENT_TYPE};

use super::{Accepted, BINARY};
use crate::internal::{
    Client, Result,
    http::{Request, Success},
    messages::IDEMPOTENCY_KEY,
};

impl Client {
    /// Produces a `body` with this number of `messages`, all or none. When this returns, they are synced to disk. A repeat
    /// with the same idempotency `key` stores nothing.
    pub async fn produce_batch(
        &self,
        topic: &str,
        key: &str,
        messages: u64,
        body: Bytes,
    ) -> Result<Accepted> {
        let answer = self.send(self.batch_request(topic, body)?.header(IDEMPOTENCY_KEY, key)).await?;
        self.check_accepted(&answer.body, messages).map(|()| Accepted::new(answer.body))
    }

    pub(in crate::internal) fn batch_request(&self, topic: &str, body: Bytes) -> Result<Request> {
        let request = self.request(Method::POST, &["topics", topic, "produce", "batch"])?;
        Ok(request.header(CONTENT_TYPE.as_str(), BINARY).body(body).expecting(Success::ACCEPTED))
    }
}
