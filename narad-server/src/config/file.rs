//! Reads the configuration file, as TOML or JSON depending on its extension.

use std::path::Path;

use figment::value::{Dict, Value};
use narad_broker::front_end::check_toml;
use narad_core::internal::text;

use super::{AnySection, ConfigError, Source, keys, source::Layer, typed::NULL, unique::Unique};

const MAX_FILE_BYTES: usize = 1 << 20;

/// Reads the settings in the file. Unknown keys go into `errors`.
///
/// # Errors
/// The file cannot be read or parsed.
pub(super) fn layer(
    path: &Path,
    front_ends: &[AnySection],
    errors: &mut Vec<ConfigError>,
) -> Result<Layer, ConfigError> {
    let known = keys::all(front_ends);
    let sections = keys::sections(&known);
    let mut layer = Layer::new();
    for (section, body) in parse(path)? {
        let mut unknown = |key: &str, hint: String| {
            errors.push(ConfigError::UnknownKey { key: key.to_owned(), path: path.to_owned(), hint });
        };
        if !known.keys().any(|key| key.split_once('.').is_some_and(|(name, _)| name == section)) {
            let hint = match keys::misplaced(&section, &known) {
                Some(key) => keys::in_section(&key),
                None => keys::hint(&section, sections.iter().copied()),
            };
            unknown(&section, hint);
            continue;
        }
        let Some(settings) = body.as_dict() else {
            let reason = match body {
                Value::Empty(..) => NULL.to_owned(),
                _ => format!("is a section, and holds settings of its own: {section}.NAME"),
            };
            errors.push(ConfigError::Invalid { key: section, reason, from: Source::File(path.to_owned()) });
            continue;
        };
        for (name, value) in settings {
            let key = format!("{section}.{name}");
            if known.contains_key(&key) {
                layer.insert(key, (value.clone(), Source::File(path.to_owned())));
            } else {
                unknown(&key, keys::hint(&key, known.keys().map(String::as_str)));
            }
        }
    }
    Ok(layer)
}

fn parse(path: &Path) -> Result<Dict, ConfigError> {
    let unreadable = |source| ConfigError::Unreadable { path: path.to_owned(), source };
    let saved = text::read_file(path, MAX_FILE_BYTES).map_err(unreadable)?;
    let text = saved.as_str();
    let malformed = |reason: String| ConfigError::Malformed { path: path.to_owned(), reason };
    match path.extension().and_then(|extension| extension.to_str()).map(str::to_ascii_lowercase).as_deref() {
        Some("toml") => {
            check_toml(text).map_err(|refusal| {
                let line = text.bytes().take(refusal.span.start).filter(|byte| *byte == b'\n').count() + 1;
                malformed(format!("line {line}: {refusal}"))
            })?;
            toml::from_str(text).map_err(|error: toml::de::Error| {
                let found = error.span().and_then(|span| text.get(span)).unwrap_or_default();
                // The parser's own text quotes the line, which may have a secret.
                let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
                let line = before.matches('\n').count() + 1;
                let reason = format!("TOML parse error at line {line}: {}", error.message().trim_end());
                malformed(match found {
                    key if error.message().starts_with("duplicate key") => format!("{reason} {key}"),
                    "null" => format!("{reason}; {NULL}"),
                    _ => reason,
                })
            })
        }
        Some("json") => {
            let settings = serde_json::from_str::<Unique>(text).and_then(|_| serde_json::from_str(text));
            settings.map_err(|error| malformed(error.to_string()))
        }
        _ => Err(ConfigError::Extension(path.to_owned())),
    }
}
