//! Reads the tables and values of a TOML file, each with its line.

use std::{fmt::Display, ops::Range};

use narad_core::{
    internal::{text::escaped, time},
    units::{duration, size},
};
use narad_meta::GroupStart;
use serde_json::{Map, Value};
use toml::de::{DeTable, DeValue};

use super::ApplyError;
use crate::nesting::check_json;

/// Finds the line of a place in a text.
pub(super) struct Lines(Vec<usize>);

impl Lines {
    pub(super) fn of(text: &str) -> Self {
        Self(text.match_indices('\n').map(|(at, _)| at).collect())
    }

    pub(super) fn line(&self, span: &Range<usize>) -> usize {
        self.0.partition_point(|&end| end < span.start).saturating_add(1)
    }

    /// Returns the keys of a table in the order of the file.
    pub(super) fn fields<'a>(&'a self, table: &'a DeTable<'a>) -> Vec<Field<'a>> {
        let mut fields: Vec<_> = table
            .iter()
            .map(|(key, value)| Field {
                key: key.get_ref(),
                value: value.get_ref(),
                line: self.line(&key.span()),
                lines: self,
            })
            .collect();
        fields.sort_by_key(|field| field.line);
        fields
    }
}

/// A key with its value.
#[derive(Clone, Copy)]
pub(super) struct Field<'a> {
    pub(super) key: &'a str,
    pub(super) value: &'a DeValue<'a>,
    pub(super) line: usize,
    lines: &'a Lines,
}

impl<'a> Field<'a> {
    pub(super) fn mistake(&self, reason: impl Display) -> ApplyError {
        ApplyError::at(self.line, format_args!("{}: {reason}", escaped(self.key)))
    }

    fn expected(&self, what: &str) -> ApplyError {
        self.mistake(format_args!("expected {what}, found {}", self.value.type_str()))
    }

    /// Refuses the key. `known` lists those that can stand here.
    pub(super) fn unknown(&self, known: &str) -> ApplyError {
        let dots = if self.value.is_table() {
            ". A name with a dot needs quotes, as in [queues.\"jobs.fifo\"]"
        } else {
            ""
        };
        self.mistake(format_args!("unknown key; expected {known}{dots}"))
    }

    pub(super) fn fields(&self) -> Result<Vec<Self>, ApplyError> {
        Ok(self.lines.fields(self.value.as_table().ok_or_else(|| self.expected("a table"))?))
    }

    pub(super) fn text(&self) -> Result<&'a str, ApplyError> {
        self.value.as_str().ok_or_else(|| self.expected("a string"))
    }

    pub(super) fn flag(&self) -> Result<bool, ApplyError> {
        self.value.as_bool().ok_or_else(|| self.expected("true or false"))
    }

    pub(super) fn json(&self) -> Result<Value, ApplyError> {
        let value = json_of(self.value).ok_or_else(|| self.mistake("the number is out of range"))?;
        if value.is_object() || value.is_array() {
            check_json(value.to_string().as_bytes()).map_err(|reason| self.mistake(reason))?;
        }
        Ok(value)
    }

    /// Returns a string as it is, and every other value as JSON.
    pub(super) fn any_text(&self) -> Result<String, ApplyError> {
        Ok(match self.json()? {
            Value::String(text) => text,
            other => other.to_string(),
        })
    }

    /// Reads a duration such as `"30s"`.
    pub(super) fn millis(&self) -> Result<u64, ApplyError> {
        let text = self.value.as_str().ok_or_else(|| self.expected("a duration such as \"30s\""))?;
        let parsed = duration::parse(text).map_err(|error| self.mistake(error))?;
        Ok(u64::try_from(parsed.as_millis()).unwrap_or(u64::MAX))
    }

    /// Reads a number of bytes, or a size such as `"10GiB"`.
    pub(super) fn bytes(&self) -> Result<Value, ApplyError> {
        match self.value.as_str() {
            Some(text) => size::parse(text).map(Value::from).map_err(|error| self.mistake(error)),
            None => self.json(),
        }
    }

    pub(super) fn start(&self) -> Result<GroupStart, ApplyError> {
        parse_start(&self.any_text()?).map_err(|reason| self.mistake(reason))
    }
}

/// Reads `earliest`, `latest` or a time.
///
/// # Errors
/// The reason why `text` is none of them.
pub fn parse_start(text: &str) -> Result<GroupStart, String> {
    match text {
        "earliest" => Ok(GroupStart::Earliest),
        "latest" => Ok(GroupStart::Latest),
        _ => match time::parse(text) {
            // A year or an offset would mean the oldest message. `time::parse` refuses larger numbers as seconds.
            Ok(unix_ms @ 1..100_000_000) => {
                Err(format!("{unix_ms} is a time in 1970, not a year or an offset"))
            }
            Ok(unix_ms) => Ok(GroupStart::At(unix_ms)),
            Err(error) => Err(format!("neither earliest nor latest, and {error}")),
        },
    }
}

/// Returns `None` for a number that JSON does not have. `check_toml` has limited how deep values nest.
fn json_of(value: &DeValue<'_>) -> Option<Value> {
    Some(match value {
        DeValue::String(text) => Value::from(&**text),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix()).ok()?.into(),
        DeValue::Float(number) => serde_json::Number::from_f64(number.as_str().parse().ok()?)?.into(),
        DeValue::Boolean(flag) => Value::from(*flag),
        DeValue::Datetime(time) => Value::from(time.to_string()),
        DeValue::Array(items) => items.iter().map(|item| json_of(item.get_ref())).collect::<Option<_>>()?,
        DeValue::Table(table) => {
            let fields =
                table.iter().map(|(key, value)| Some((key.get_ref().to_string(), json_of(value.get_ref())?)));
            fields.collect::<Option<Map<_, _>>>()?.into()
        }
    })
}
