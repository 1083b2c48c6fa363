//! The settings of the codecs, and their registration.

use std::sync::Arc;

use narad_core::{
    origin,
    plugin::{NoConfig, Registry, RegistryError},
};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::{None, Zstd};

/// The configuration of the codec `zstd`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct ZstdConfig {
    /// The compression level, from 1 (fastest) to 22 (smallest).
    #[schemars(range(min = 1, max = 22))]
    pub level: i32,
}

impl Default for ZstdConfig {
    fn default() -> Self {
        Self { level: Zstd::DEFAULT_LEVEL }
    }
}

/// Registers `none` and `zstd`.
///
/// # Errors
/// `Duplicate` if one of the names or numbers is taken.
pub fn register(registry: &mut Registry) -> Result<(), RegistryError> {
    registry.codec(origin!(), "none", None::NUMBER, |NoConfig {}, _| Ok(Arc::new(None)))?;
    registry.codec(origin!(), "zstd", Zstd::NUMBER, |config: ZstdConfig, _| {
        Ok(Arc::new(Zstd::new(config.level)?))
    })
}
