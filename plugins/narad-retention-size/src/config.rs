//! The configuration of the policy `size`, and its registration.

use std::{num::NonZeroU64, sync::Arc};

use narad_core::{
    origin,
    plugin::{PluginError, Registry, RegistryError},
    units::size::WithUnits,
};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::Size;

/// The configuration of the policy `size`. It needs `min` alone, or at least one of the other keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(extend("anyOf" = [{ "required": ["max"] }, { "required": ["topic_max"] }, { "required": ["min"] }]))]
#[non_exhaustive]
pub struct SizeConfig {
    /// How much a partition holds at most: bytes, or a size such as "10GiB". Its newest segment is kept in any case.
    pub max: Option<WithUnits>,
    /// How much the topic holds at most. Each partition gets an equal share.
    pub topic_max: Option<WithUnits>,
    /// How much a partition keeps at least. A segment is deleted only if the newer ones hold this much.
    pub min: Option<WithUnits>,
}

/// Registers `size`.
///
/// # Errors
/// `Duplicate` if the name is taken.
pub fn register(registry: &mut Registry) -> Result<(), RegistryError> {
    registry.retention(origin!(), "size", |config: SizeConfig, _| {
        let (max, topic_max) = (bound("max", config.max)?, bound("topic_max", config.topic_max)?);
        let min = bound("min", config.min)?;
        let has_max = max.is_some() || topic_max.is_some();
        if !has_max && min.is_none() {
            return Err("give `max` or `min` for each partition, or `topic_max` for the whole topic".into());
        }
        if has_max && min.is_some() {
            return Err("`min` cannot be given with `max` or `topic_max`".into());
        }
        Ok(Arc::new(Size { max, topic_max, min }))
    })
}

fn bound(key: &str, size: Option<WithUnits>) -> Result<Option<NonZeroU64>, PluginError> {
    let Some(WithUnits(bytes)) = size else { return Ok(None) };
    match NonZeroU64::new(bytes) {
        None => Err(format!("{key} is 0; use the policy \"forever\" to keep everything").into()),
        bound => Ok(bound),
    }
}
