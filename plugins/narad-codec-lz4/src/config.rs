//! The settings of the codec, and its registration.

use std::sync::Arc;

use narad_core::{
    origin,
    plugin::{Registry, RegistryError},
};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::Lz4;

/// The configuration of the codec `lz4`, which has no settings.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Lz4Config {}

/// Registers `lz4`.
///
/// # Errors
/// `Duplicate` if the name or the number is taken.
pub fn register(registry: &mut Registry) -> Result<(), RegistryError> {
    registry.codec(origin!(), "lz4", Lz4::NUMBER, |Lz4Config {}, _| Ok(Arc::new(Lz4)))
}
