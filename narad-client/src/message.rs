//! A message that a worker or a replay has read.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde::Deserialize;
use serde_json::Value;

use crate::{Error, ErrorKind, internal};

/// A stored message. To test a handler, begin with `Message::default()` and set fields.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The offset in the partition.
    pub offset: u64,
    /// The key. It is empty if the message has none.
    pub key: Vec<u8>,
    /// The payload, byte for byte as it was sent.
    pub payload: Vec<u8>,
    /// True for a tombstone of a compacted topic. Its payload is empty.
    pub is_tombstone: bool,
    /// The names and values of the headers. A name can come several times, and a value can be null.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    /// When the broker committed the message, in whole seconds.
    pub timestamp: SystemTime,
    /// How often the group got the message, this time included. 0 in a replay.
    pub deliveries: u32,
}

impl Message {
    /// Parses the payload as JSON.
    ///
    /// # Errors
    /// `Invalid` says where the payload is not a `T`.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Error> {
        serde_json::from_slice(&self.payload)
            .map_err(|error| Error::new(ErrorKind::Invalid, format!("payload: {error}")))
    }

    /// Returns the first value of the header `name`, if that is text.
    pub fn header(&self, name: &str) -> Option<&str> {
        let (_, value) = self.headers.iter().find(|(known, _)| known == name)?;
        str::from_utf8(value.as_deref()?).ok()
    }

    pub(crate) fn of(read: internal::Message) -> Self {
        let mut headers = Vec::new();
        for (name, values) in read.headers.unwrap_or_default() {
            match values {
                Value::Array(values) => {
                    headers.extend(values.into_iter().map(|value| (name.clone(), bytes_of(value))));
                }
                value => headers.push((name, bytes_of(value))),
            }
        }
        let since_epoch =
            read.timestamp.as_f64().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        Self {
            topic: read.topic,
            partition: read.partition,
            offset: read.offset,
            key: read.key,
            payload: read.payload,
            is_tombstone: read.is_tombstone,
            headers,
            timestamp: since_epoch.and_then(|since| UNIX_EPOCH.checked_add(since)).unwrap_or(UNIX_EPOCH),
            deliveries: read.deliveries.unwrap_or(0),
        }
    }
}

/// Decodes a header value: text, `{"base64": …}` or null.
fn bytes_of(value: Value) -> Option<Vec<u8>> {
    match value {
        Value::String(text) => Some(text.into_bytes()),
        other => BASE64_STANDARD.decode(other.get("base64")?.as_str()?).ok(),
    }
}

impl Default for Message {
    fn default() -> Self {
        Self {
            topic: String::new(),
            partition: 0,
            offset: 0,
            key: Vec::new(),
            payload: Vec::new(),
            is_tombstone: false,
            headers: Vec::new(),
            timestamp: UNIX_EPOCH,
            deliveries: 0,
        }
    }
}
