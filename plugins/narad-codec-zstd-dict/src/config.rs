//! The settings of the codec, and its registration.

use std::sync::Arc;

use narad_core::{
    origin,
    plugin::{Registry, RegistryError},
    units::size::WithUnits,
};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::ZstdDict;

/// The configuration of the codec `zstd-dict`. A change applies to new frames and new dictionaries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct ZstdDictConfig {
    /// The compression level, from 1 (fastest) to 22 (smallest).
    #[schemars(range(min = 1, max = 22))]
    pub level: i32,
    /// The size of the largest dictionary, 1KiB to 1MiB.
    pub dictionary_bytes: WithUnits,
    /// How many dictionaries a topic can have, 1 to 128.
    #[schemars(range(min = 1, max = 128))]
    pub max_dictionaries: u32,
}

impl Default for ZstdDictConfig {
    fn default() -> Self {
        Self { level: 3, dictionary_bytes: WithUnits(32 << 10), max_dictionaries: 16 }
    }
}

/// Registers `zstd-dict`.
///
/// # Errors
/// `Duplicate` if the name or the number is taken.
pub fn register(registry: &mut Registry) -> Result<(), RegistryError> {
    registry.codec(origin!(), "zstd-dict", ZstdDict::NUMBER, |config: ZstdDictConfig, context| {
        Ok(Arc::new(ZstdDict::new(config, context.dir().cloned())?))
    })
}
