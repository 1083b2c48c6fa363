//! Sends a batch in the binary form, and as JSON once a broker has refused that.
//!
//! The broker compares a repeat with the first request byte by byte. So a batch changes its form only if it is refused
//! itself, and keeps its idempotency key then. If an earlier attempt was stored, the JSON gets 422 and stores nothing.

use std::sync::{OnceLock, atomic::Ordering::Relaxed};

use bytes::Bytes;
use hyper::{Method, StatusCode, header::CONTENT_TYPE};

use super::{BINARY, contents, json};
use crate::internal::{
    Client, ClientError, Result,
    http::{Request, Success},
    messages::IDEMPOTENCY_KEY,
};

/// How a broker of 6e924cd7 or older refuses the binary form. It ignores `Content-Type`.
const NOT_JSON: &str = "body: a JSON object is expected";

/// The body of a produce, for all its attempts.
#[derive(Debug)]
pub struct Batch {
    pub(in crate::internal) messages: u64,
    binary: Bytes,
    json: OnceLock<Bytes>,
}

impl Batch {
    pub(in crate::internal) fn is_json(&self) -> bool {
        self.json.get().is_some()
    }

    fn turn_to_json(&self) {
        // If the body is no binary batch, the broker refuses the empty list.
        self.json.get_or_init(|| json::body(&contents(&self.binary).unwrap_or_default()).into());
    }
}

impl Client {
    /// Makes a batch of `binary`, a body with this number of `messages`.
    pub fn batch(&self, messages: u64, binary: Bytes) -> Batch {
        let batch = Batch { messages, binary, json: OnceLock::new() };
        if self.needs_json.load(Relaxed) {
            batch.turn_to_json();
        }
        batch
    }

    /// Produces a batch, all messages or none. When this returns, they are synced to disk. A repeat with the same
    /// idempotency `key` stores nothing.
    pub async fn produce_batch(&self, topic: &str, key: &str, batch: &Batch) -> Result<()> {
        loop {
            let was_json = batch.is_json();
            match self.send(self.batch_request(topic, batch)?.header(IDEMPOTENCY_KEY, key)).await {
                Err(error) if !was_json && self.falls_back(batch, &error) => {}
                answer => return self.check_accepted(&answer?.body, batch.messages),
            }
        }
    }

    pub(in crate::internal) fn batch_request(&self, topic: &str, batch: &Batch) -> Result<Request> {
        let (content_type, body) =
            batch.json.get().map_or((BINARY, &batch.binary), |json| ("application/json", json));
        let request = self.request(Method::POST, &["topics", topic, "produce", "batch"])?;
        Ok(request
            .header(CONTENT_TYPE.as_str(), content_type)
            .body(body.clone())
            .expecting(Success::ACCEPTED))
    }

    /// Returns true if `error` refuses the binary form. `batch` and all later ones of this client are JSON then.
    pub(in crate::internal) fn falls_back(&self, batch: &Batch, error: &ClientError) -> bool {
        let ClientError::Refused { status, message, .. } = error else { return false };
        let is_refused = *status == StatusCode::UNSUPPORTED_MEDIA_TYPE || message.starts_with(NOT_JSON);
        if is_refused {
            self.needs_json.store(true, Relaxed);
            batch.turn_to_json();
        }
        is_refused
    }
}
