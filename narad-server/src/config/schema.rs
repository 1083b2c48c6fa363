//! Builds the JSON Schema of a configuration file, including the plugins' settings.

use narad_core::plugin::{PluginKind, Registry};
use serde_json::{Map, Value, json};

use super::{AnySection, keys};

/// Plugin settings that the broker sets for each topic, so a file may omit them.
const FILLED_IN: [(&str, &str); 1] = [("age", "retention_ms")];

/// The kinds of plugins in a configuration, each with its key in the section `storage`.
const KINDS: [(PluginKind, &str); 4] = [
    (PluginKind::Codec, "codec"),
    (PluginKind::Retention, "retention"),
    (PluginKind::Sync, "sync"),
    (PluginKind::Wake, "wake"),
];

/// Returns the schema of a configuration file, with every plugin of `registry` and the sections of these front ends.
pub(crate) fn schema(registry: &Registry, front_ends: &[AnySection]) -> Value {
    let mut root = keys::tree_schema(front_ends);
    for (kind, key) in KINDS {
        let Some(setting) = root.pointer_mut(&format!("/properties/storage/properties/{key}")) else {
            continue;
        };
        let plugins = registry.plugins().filter(|plugin| plugin.kind == kind);
        let forms: Vec<Value> =
            plugins.flat_map(|plugin| forms(key, plugin.name, plugin.schema.as_value())).collect();
        if let Value::Object(setting) = setting {
            setting.insert("anyOf".to_owned(), Value::Array(forms));
        } else {
            *setting = json!({ "anyOf": forms });
        }
    }
    if let Value::Object(root) = &mut root {
        root.insert("title".to_owned(), Value::from("narad.toml or narad.json"));
    }
    root
}

/// Returns the ways to name a plugin: an object with its settings, or only its name if no setting is required.
fn forms(key: &str, name: &str, schema: &Value) -> Vec<Value> {
    let mut object: Map<String, Value> = schema.as_object().cloned().unwrap_or_default();
    object.remove("$schema");
    let mut required: Vec<Value> =
        object.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
    required.retain(|field| !FILLED_IN.iter().any(|(plugin, filled)| *plugin == name && field == filled));
    // `size` requires one of two settings.
    let needs_one_of = object.get("anyOf").and_then(Value::as_array);
    let needs_one_of =
        needs_one_of.is_some_and(|forms| forms.iter().all(|form| form.get("required").is_some()));
    let by_name_alone = required.is_empty() && !needs_one_of;
    required.insert(0, Value::from("name"));
    object.insert("required".to_owned(), Value::Array(required));
    object.insert("type".to_owned(), Value::from("object"));
    let properties = object.entry("properties").or_insert_with(|| json!({}));
    if let Value::Object(properties) = properties {
        properties.insert("name".to_owned(), json!({ "const": name }));
    }
    if object.contains_key("$defs") {
        // The plugin's references are relative to its own schema.
        object.insert("$id".to_owned(), Value::from(format!("urn:narad:{key}:{name}")));
    }
    let mut forms = vec![Value::Object(object)];
    if by_name_alone {
        forms.insert(0, json!({ "const": name }));
    }
    forms
}
