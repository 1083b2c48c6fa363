//! The configuration of the policies, and their registration.

use std::{num::NonZeroU32, sync::Arc};

use narad_core::{
    origin,
    plugin::{CompactionPolicy, PluginContext, Registry, RegistryError},
    units::duration::WithUnits,
};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::ByKey;

/// When a log is compacted, and what stays.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// Younger messages stay. Default: 0.
    min_delay: Option<WithUnits>,
    /// A pass runs at the latest when a message has waited this long. Default: "7d".
    max_delay: Option<WithUnits>,
    /// How long a tombstone stays after the pass that removed the messages before it. Default: "1d".
    tombstone_life: Option<WithUnits>,
    /// For `latest`: how many messages of each key stay. Default: 1.
    versions: Option<NonZeroU32>,
}

/// Registers `latest` and `tombstones`.
///
/// # Errors
/// `Duplicate` if one of the names is taken.
pub fn register(registry: &mut Registry) -> Result<(), RegistryError> {
    for defaults in [ByKey::latest(), ByKey::tombstones()] {
        let build = move |config: Config, _: &PluginContext<'_>| {
            if defaults.keeps_history && config.versions.is_some() {
                return Err("versions is a setting of latest; tombstones keeps all messages of a key".into());
            }
            let policy = config
                .versions
                .map_or(defaults, ByKey::last)
                .min_delay(config.min_delay.map_or(defaults.min_delay, |given| given.0))
                .max_delay(config.max_delay.map_or(defaults.max_delay, |given| given.0))
                .tombstone_life(config.tombstone_life.map_or(defaults.tombstone_life, |given| given.0));
            if policy.min_delay > policy.max_delay {
                return Err("min_delay is longer than max_delay, which is 7d by default".into());
            }
            Ok(Arc::new(policy) as Arc<dyn CompactionPolicy>)
        };
        registry.register(origin!(), defaults.name(), build)?;
    }
    Ok(())
}
