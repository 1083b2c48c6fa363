//! The section `fanout` of the configuration.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Copying from parent topics to their children. A batch is copied when it is full, or a while after its first message.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Fanout {
    /// Most messages in one batch: 1 to 65536.
    pub max_batch_records: u32,
    /// Most bytes in one batch: 1024 to 67108864. A larger message is copied alone.
    pub max_batch_bytes: u32,
    /// How many milliseconds a batch that is not full waits for more messages: 0 to 1000.
    pub linger_ms: u64,
}

impl Default for Fanout {
    fn default() -> Self {
        Self { max_batch_records: 4096, max_batch_bytes: 4 << 20, linger_ms: 25 }
    }
}
