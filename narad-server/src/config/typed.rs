//! Converts named settings to the typed tree. Finds every invalid value, not only the first, and says what to write
//! instead.

use std::collections::BTreeSet;

use figment::{
    Figment,
    error::{Actual, Kind},
    providers::Serialized,
    value::{Dict, Value},
};
use narad_broker::front_end::check_json;
use narad_core::units::{duration, size};
use serde::{Serialize, de::DeserializeOwned};

use super::{ConfigError, Source, source::Layer};

/// Why a setting cannot be null.
pub(super) const NULL: &str = "null is not a value here; leave the key out to get its default";

/// Applies the settings in `told` to the defaults. Also returns the keys of invalid values, which keep their defaults.
/// The errors go into `errors`.
pub(super) fn tree<T: Serialize + DeserializeOwned>(
    defaults: fn() -> T,
    told: &Layer,
    errors: &mut Vec<ConfigError>,
) -> (T, BTreeSet<String>) {
    let mut unusable = BTreeSet::new();
    let whole = || told.iter().map(|(key, (value, _))| (key.as_str(), value));
    if let Ok(config) = over(defaults(), whole()) {
        return (config, unusable);
    }
    for (key, (value, from)) in told {
        if let Err(error) = over(defaults(), [(key.as_str(), value)]) {
            unusable.insert(key.clone());
            errors.push(misfit(key, value, from, &error));
        }
    }
    let usable = whole().filter(|(key, _)| !unusable.contains(*key));
    (over(defaults(), usable).unwrap_or_else(|_| defaults()), unusable)
}

fn over<'a, T: Serialize + DeserializeOwned>(
    defaults: T,
    settings: impl IntoIterator<Item = (&'a str, &'a Value)>,
) -> Result<T, figment::Error> {
    let mut dict = Dict::new();
    for (key, value) in settings {
        check_json(&serde_json::to_vec(value).unwrap_or_default())?;
        let (section, name) = key.split_once('.').unwrap_or((key, ""));
        let body = dict.entry(section.to_owned()).or_insert_with(|| Value::from(Dict::new()));
        if let Value::Dict(_, body) = body {
            body.insert(name.to_owned(), value.clone());
        }
    }
    let defaults = Figment::from(Serialized::defaults(defaults));
    defaults.merge(Serialized::defaults(dict)).extract()
}

/// Describes a type error without Rust's type names.
fn reason(kind: &Kind) -> String {
    match kind {
        Kind::InvalidType(found, expected) | Kind::InvalidValue(found, expected) => {
            format!("{} is not {}", plain(found), plainly_expected(expected))
        }
        Kind::UnknownVariant(found, known) => format!("\"{found}\" is none of {}", known.join(", ")),
        other => other.to_string(),
    }
}

fn plain(found: &Actual) -> String {
    match found {
        Actual::Bool(value) => value.to_string(),
        Actual::Unsigned(value) => value.to_string(),
        Actual::Signed(value) => value.to_string(),
        Actual::Float(value) => format!("{value:?}"),
        Actual::Str(value) => format!("\"{value}\""),
        Actual::Unit => "null".to_owned(),
        Actual::Map => "a table".to_owned(),
        Actual::Seq => "a list".to_owned(),
        other => other.to_string(),
    }
}

fn plainly_expected(expected: &str) -> &str {
    match expected {
        "u32" => "a whole number from 0 to 4294967295",
        "u64" | "usize" => "a whole number, 0 or more",
        "bool" | "a boolean" => "true or false",
        "a string" => "a text",
        other => other,
    }
}

fn misfit(key: &str, value: &Value, from: &Source, error: &figment::Error) -> ConfigError {
    let mut reason = if matches!(value, Value::Empty(..)) { NULL.to_owned() } else { reason(&error.kind) };
    let (unit, number) = match value.as_str() {
        Some(text) if key.ends_with("_ms") => {
            ("milliseconds", duration::parse(text).ok().map(|duration| duration.as_millis()))
        }
        Some(text) if key.ends_with("_bytes") => ("bytes", size::parse(text).ok().map(u128::from)),
        _ => ("", None),
    };
    if let Some(number) = number {
        reason.push_str(&format!("; it is an integer of {unit}: write {number}"));
    }
    ConfigError::Invalid { key: key.to_owned(), reason, from: from.clone() }
}
