//! The registration of the codec.

use std::sync::Arc;

use narad_core::{
    origin,
    plugin::{NoConfig, Registry, RegistryError},
};

use crate::Lz4;

/// Registers `lz4`.
///
/// # Errors
/// `Duplicate` if the name or the number is taken.
pub fn register(registry: &mut Registry) -> Result<(), RegistryError> {
    registry.codec(origin!(), "lz4", Lz4::NUMBER, |NoConfig {}, _| Ok(Arc::new(Lz4)))
}
