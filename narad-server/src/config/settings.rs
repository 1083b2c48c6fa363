//! The effective settings, and where each value comes from.

use std::collections::BTreeMap;

use narad_broker::security::secrets::{MASK, is_secret, masked};
use serde_json::Value;

use super::{Config, Source};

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
        // The tree holds only text, numbers and plugin objects, so this cannot fail.
        let tree = serde_json::to_value(&self.config).unwrap_or_default();
        let of = |key: &str| {
            let (section, name) = key.split_once('.')?;
            tree.get(section).or_else(|| self.config.front_ends.get(section))?.get(name).cloned()
        };
        let plain = self.keys.iter().cloned().map(|key| Setting {
            value: match of(&key).unwrap_or_default() {
                value if is_secret(&key, &value) => Value::from(MASK),
                value => masked(value),
            },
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
