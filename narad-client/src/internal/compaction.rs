//! The requests that compact a topic.

use std::time::Duration;

use hyper::Method;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Client, Result};

/// The broker answers when it has read the whole topic.
const TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// What compaction has done.
#[derive(Debug, Serialize, Deserialize)]
pub struct Compacted {
    pub removed_messages: u64,
    pub replaced_bytes: u64,
    pub written_bytes: u64,
    /// After an erase: the parent, which keeps its own messages of the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_topics: Option<Vec<String>>,
}

impl Client {
    /// Compacts all messages that a topic has accepted.
    pub async fn compact(&self, topic: &str) -> Result<Compacted> {
        self.json(self.request(Method::POST, &["topics", topic, "compact"])?.timeout(TIMEOUT)).await
    }

    /// Removes all messages of the key that `body` names.
    pub async fn erase(&self, topic: &str, body: &Value) -> Result<Compacted> {
        self.json(self.request(Method::POST, &["topics", topic, "erase"])?.timeout(TIMEOUT).json(body)).await
    }
}
