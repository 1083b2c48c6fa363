//! The sections of the configuration that belong to front ends.

use std::collections::BTreeMap;

use narad_broker::front_end::Section;
use serde_json::Value;

use super::{ConfigError, keys, source::Layer, typed};

/// Describes a [`Section`] of any type.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AnySection {
    pub(crate) name: &'static str,
    /// Returns the JSON Schema of the section.
    pub(super) schema: fn() -> Value,
    /// Applies the section's settings in a layer to its defaults.
    pub(super) read: fn(&Layer, &mut Vec<ConfigError>) -> Value,
}

impl AnySection {
    pub(crate) fn of<S: Section>() -> Self {
        Self { name: S::NAME, schema: || keys::schema_of::<S>().to_value(), read: read::<S> }
    }

    /// Returns true if the section has the setting `addr`.
    pub(crate) fn has_addr(&self) -> bool {
        (self.schema)().pointer("/properties/addr").is_some()
    }

    /// Returns true if the setting `key` is in this section.
    pub(super) fn has(&self, key: &str) -> bool {
        key.split_once('.').is_some_and(|(section, _)| section == self.name)
    }
}

fn read<S: Section>(told: &Layer, errors: &mut Vec<ConfigError>) -> Value {
    let (mut tree, _) = typed::tree(|| BTreeMap::from([(S::NAME.to_owned(), S::default())]), told, errors);
    // A section that cannot be written has its defaults.
    serde_json::to_value(tree.remove(S::NAME)).unwrap_or_default()
}

/// Returns the sections of the front ends that the standard broker has.
pub(crate) fn stock_sections() -> Vec<AnySection> {
    vec![
        #[cfg(feature = "sqs")]
        AnySection::of::<narad_sqs::Settings>(),
        #[cfg(feature = "kafka")]
        AnySection::of::<narad_kafka::Settings>(),
    ]
}
