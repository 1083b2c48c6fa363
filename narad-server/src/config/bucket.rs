//! The `bucket` section of the configuration.

use narad_core::units::duration::WithUnits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The object store that keeps the data directory.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Bucket {
    /// Its URL, such as `s3://bucket/prefix`. Without one, data are only on the local disk.
    pub url: Option<String>,
    /// How long another broker on this bucket must be silent until this one takes over.
    pub takeover_after: WithUnits,
    /// The least time between two writes of messages to the bucket. A longer interval saves requests, but producers wait longer.
    pub write_interval: WithUnits,
    /// When local files take more than this, copies of old segments are removed.
    pub keep_local_bytes: u64,
}

impl Default for Bucket {
    fn default() -> Self {
        Self {
            url: None,
            takeover_after: WithUnits::seconds(6),
            write_interval: WithUnits::seconds(0),
            keep_local_bytes: 10 << 30,
        }
    }
}
