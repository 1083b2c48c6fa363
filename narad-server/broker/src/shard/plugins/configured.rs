//! Checks the plugins that a configuration names.

use std::sync::Arc;

use narad_core::{
    identity::{Incarnation, LogIdentity, PartitionId},
    plugin::{PluginContext, Registry, RegistryError, RetentionPolicy},
};
use serde_json::{Map, Value};

use crate::settings::Storage;

/// The settings that name an unusable plugin, each with the reason.
pub(crate) type PluginProblems = Vec<(&'static str, String)>;

/// The name of the retention policy whose argument is a topic's `retention_ms`.
pub(crate) const AGE: &str = "age";

/// Builds the retention policy of a topic that has none of its own. The policy `age` gets the topic's `retention_ms`.
pub(crate) fn retention_of(
    registry: &Registry,
    settings: &Storage,
    retention_ms: u64,
    context: &PluginContext<'_>,
) -> Result<Arc<dyn RetentionPolicy>, RegistryError> {
    let mut keys = match &settings.retention {
        Value::String(name) if name == AGE => Map::from_iter([("name".to_owned(), Value::from(AGE))]),
        Value::Object(keys) if keys.get("name").and_then(Value::as_str) == Some(AGE) => keys.clone(),
        other => return registry.build_retention(other, context),
    };
    keys.insert("retention_ms".to_owned(), Value::from(retention_ms));
    registry.build_retention(&Value::Object(keys), context)
}

/// Returns the settings that name an unusable plugin, each with the reason. Touches no file.
pub fn check_plugins(registry: &Registry, settings: &Storage) -> PluginProblems {
    let log = LogIdentity::partition("probe", Incarnation::new(0), PartitionId(0));
    let context = PluginContext::new(log);
    [
        ("storage.codec", registry.build_codec(&settings.codec, &context).err()),
        ("storage.retention", retention_of(registry, settings, 0, &context).err()),
        ("storage.sync", registry.build_sync(&settings.sync, &context).err()),
        ("storage.wake", registry.build_wake(&settings.wake, &context).err()),
    ]
    .into_iter()
    .filter_map(|(key, error)| error.map(|error| (key, error.to_string())))
    .collect()
}
