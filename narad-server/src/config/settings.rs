//! The effective settings, and where each value comes from.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Config, Source, cluster::without_logins};

/// Replaces a secret in the output.
pub(super) const MASK: &str = "********";

/// The settings of a process.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    /// The settings tree.
    pub config: Config,
    /// The names of `NARAD_` variables that neither the broker nor its tools read.
    pub strangers: Vec<String>,
    /// The names of all settings, in order.
    pub(super) keys: Vec<String>,
    /// The origin of each value that is not a default, by key.
    pub(super) sources: BTreeMap<String, Source>,
    /// The secret variables that are set.
    pub(super) secrets: Vec<&'static str>,
}

/// One effective setting.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Setting {
    /// The name as `section.name`, or the variable's name for a secret.
    pub key: String,
    /// The value as a file would contain it. Secrets are masked.
    pub value: Value,
    /// The origin of the value.
    pub source: Source,
}

impl Settings {
    /// Returns all settings sorted by key, followed by the secrets that are set.
    pub fn in_force(&self) -> Vec<Setting> {
        let mut config = self.config.clone();
        config.cluster.etcd = config.cluster.etcd.as_deref().map(without_logins);
        // The tree holds only text, numbers and plugin objects, so this cannot fail.
        let tree = serde_json::to_value(config).unwrap_or_default();
        let of = |key: &str| {
            let (section, name) = key.split_once('.')?;
            tree.get(section).or_else(|| self.config.front_ends.get(section))?.get(name).cloned()
        };
        let plain = self.keys.iter().cloned().map(|key| Setting {
            value: mask(of(&key).unwrap_or_default()),
            source: self.sources.get(&key).cloned().unwrap_or(Source::Default),
            key,
        });
        let secret = self.secrets.iter().map(|name| Setting {
            key: (*name).to_owned(),
            value: Value::from(MASK),
            source: Source::Environment((*name).to_owned()),
        });
        plain.chain(secret).collect()
    }
}

/// Masks secrets in a plugin's configuration.
fn mask(value: Value) -> Value {
    let is_secret = |key: &str| ["password", "secret", "token"].iter().any(|word| key.contains(word));
    match value {
        Value::Object(keys) => Value::Object(
            keys.into_iter()
                .map(
                    |(key, value)| {
                        if is_secret(&key) { (key, Value::from(MASK)) } else { (key, mask(value)) }
                    },
                )
                .collect(),
        ),
        Value::Array(items) => Value::Array(items.into_iter().map(mask).collect()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_a_plugin_calls_a_secret_is_not_shown() {
        let shown = mask(json!({"name": "x", "api_token": "abc", "at": {"password": "p", "user": "u"}}));
        assert_eq!(shown, json!({"name": "x", "api_token": MASK, "at": {"password": MASK, "user": "u"}}));
        let nested = mask(json!({"name": "all", "of": ["x", {"secret": "abc"}]}));
        assert_eq!(nested, json!({"name": "all", "of": ["x", {"secret": MASK}]}));
    }
}
