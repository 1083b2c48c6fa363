//! The names of all settings, derived from the schema of the settings tree, and suggestions for misspelt names.

use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, generate::SchemaSettings};
use serde_json::Value;

use super::{AnySection, Config};

/// How a setting's value is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Plain text.
    Text,
    /// Anything else, written as JSON.
    Json,
    /// A plugin: its name as plain text, or a JSON object.
    Plugin,
}

/// Returns the schema of `T`, without references.
pub(super) fn schema_of<T: JsonSchema>() -> Schema {
    let settings = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
    settings.into_generator().into_root_schema_for::<T>()
}

/// Returns the schema of the settings tree, with the sections of front ends.
pub(super) fn tree_schema(front_ends: &[AnySection]) -> Value {
    let mut root = schema_of::<Config>().to_value();
    if let Some(Value::Object(sections)) = root.get_mut("properties") {
        for section in front_ends {
            let mut schema = (section.schema)();
            schema.as_object_mut().and_then(|schema| schema.remove("$schema"));
            sections.insert(section.name.to_owned(), schema);
        }
    }
    root
}

/// Returns every `section.name` with its kind.
pub(super) fn all(front_ends: &[AnySection]) -> BTreeMap<String, Kind> {
    let schema = tree_schema(front_ends);
    let properties =
        |value: &Value| value.get("properties").and_then(Value::as_object).cloned().unwrap_or_default();
    let mut keys = BTreeMap::new();
    for (section, body) in properties(&schema) {
        for (name, leaf) in properties(&body) {
            keys.insert(format!("{section}.{name}"), kind(&leaf));
        }
    }
    keys
}

fn kind(leaf: &Value) -> Kind {
    let is_choice = leaf.get("enum").is_some() || leaf.get("oneOf").is_some();
    match leaf.get("type") {
        Some(Value::String(name)) if name == "string" => Kind::Text,
        // An optional setting.
        Some(Value::Array(names)) if names.iter().any(|name| name == "string") => Kind::Text,
        _ if is_choice => Kind::Text,
        Some(_) => Kind::Json,
        None if leaf.get("anyOf").is_some() => Kind::Text,
        None => Kind::Plugin,
    }
}

/// Returns the sections of `known`.
pub(super) fn sections(known: &BTreeMap<String, Kind>) -> Vec<&str> {
    let split = known.keys().filter_map(|key| key.split_once('.'));
    let mut sections: Vec<&str> = split.map(|(name, _)| name).collect();
    sections.dedup();
    sections
}

/// Returns a hint for the unknown `key`: a similar name from `known`, or that secrets do not belong in files. Either
/// empty, or begins with `; `.
pub(super) fn hint<'a>(key: &str, known: impl Iterator<Item = &'a str>) -> String {
    if key.contains("password") || key.contains("secret") {
        return "; secrets come from the environment alone: NARAD_ADMIN_PASSWORD".to_owned();
    }
    did_you_mean(nearest(key, known))
}

/// Returns a hint with the section that the setting `key` belongs to.
pub(super) fn in_section(key: &str) -> String {
    let (section, name) = key.split_once('.').unwrap_or(("", key));
    format!("; did you mean {name} in the section {section}, which is {key}?")
}

/// Finds the setting that was probably meant by `name`, if it was written outside its section.
pub(super) fn misplaced(name: &str, known: &BTreeMap<String, Kind>) -> Option<String> {
    let is_meant = |key: &&String| *key == name || key.split_once('.').is_some_and(|(_, leaf)| leaf == name);
    known.keys().find(is_meant).cloned()
}

/// Returns a question that suggests `name`, if there is one.
pub(super) fn did_you_mean(name: Option<String>) -> String {
    name.map(|name| format!("; did you mean {name}?")).unwrap_or_default()
}

/// Returns the known name that is most similar to `name`, if it is similar enough.
pub(super) fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<String> {
    known
        .map(|candidate| (strsim::damerau_levenshtein(name, candidate), candidate))
        .min()
        .filter(|&(distance, candidate)| distance * 3 <= candidate.len())
        .map(|(_, candidate)| candidate.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_section_and_kind_is_found_in_the_schema() {
        let keys = all(&[]);
        assert_eq!(keys.get("http.addr"), Some(&Kind::Text));
        assert_eq!(keys.get("http.idle_timeout"), Some(&Kind::Text));
        assert_eq!(keys.get("http.metrics_addr"), Some(&Kind::Text));
        assert_eq!(keys.get("http.max_connections"), Some(&Kind::Json));
        assert_eq!(keys.get("storage.data_dir"), Some(&Kind::Text));
        assert_eq!(keys.get("storage.codec"), Some(&Kind::Plugin));
        assert_eq!(keys.get("log.format"), Some(&Kind::Text));
        assert_eq!(keys.get("security.enabled"), Some(&Kind::Json));
        assert_eq!(keys.get("node.id"), Some(&Kind::Text));
        let plugins: Vec<_> =
            keys.iter().filter(|(_, kind)| **kind == Kind::Plugin).map(|(key, _)| key).collect();
        assert_eq!(plugins, ["storage.codec", "storage.retention", "storage.sync", "storage.wake"]);
    }

    #[test]
    fn a_misspelt_name_is_recognised_and_a_strange_one_is_not() {
        let keys = all(&[]);
        let near = |name| nearest(name, keys.keys().map(String::as_str));
        assert_eq!(near("http.max_conections").as_deref(), Some("http.max_connections"));
        assert_eq!(near("zebra.stripes"), None);
    }
}
