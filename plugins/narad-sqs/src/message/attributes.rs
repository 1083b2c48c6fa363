//! The attributes of a message: their rules, their checksum, and their form as headers.

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::STANDARD};
use md5::{Digest, Md5};
use narad_broker::Record;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    MAX_BYTES, TYPE_OF,
    checksum::Checksum,
    number::{self, MAX_DIGITS},
};
use crate::{
    fault::{BAD_VALUE, Result},
    wire::is_all_text,
};

const MAX_ATTRIBUTES: usize = 10;
/// The most characters of a name or a data type.
const MAX_NAME: usize = 256;
pub(super) const STRING: &str = "String";
const BINARY: &str = "Binary";
/// The attribute that says that a body is base64. It is not stored: the payload is the decoded body.
pub(super) const ENCODING: &str = "narad-encoding";
const BASE64: &str = "base64";
const TRACE_CONTEXT: [&str; 2] = ["traceparent", "tracestate"];

/// An attribute, as a client sends it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Given {
    data_type: Option<String>,
    string_value: Option<String>,
    binary_value: Option<String>,
    string_list_values: Option<Vec<String>>,
    binary_list_values: Option<Vec<String>>,
}

impl Given {
    /// Returns how much of a message's size it takes, without its name.
    pub(super) fn size(&self) -> usize {
        let length = |text: &Option<String>| text.as_ref().map_or(0, String::len);
        let binary = self.binary_value.as_deref().map_or(0, decoded_size);
        length(&self.data_type) + length(&self.string_value) + binary
    }
}

/// The data type and the value of each attribute, by name.
#[derive(Debug, Default)]
pub(super) struct Attributes(pub(super) BTreeMap<String, (String, Vec<u8>)>);

impl Attributes {
    /// Checks the attributes that a client sends.
    pub(super) fn check(given: BTreeMap<String, Given>) -> Result<Self> {
        if given.len() > MAX_ATTRIBUTES {
            let count = given.len();
            return Err(BAD_VALUE
                .says(format!(
                    "Number of message attributes [{count}] exceeds the allowed maximum [{MAX_ATTRIBUTES}]."
                ))
                .refused_by("message"));
        }
        let checked = given.into_iter().map(|(name, given)| {
            check_name(&name).and_then(|()| check_value(&name, given)).map(|value| (name, value))
        });
        checked.collect::<std::result::Result<_, _>>().map(Self).map_err(|why| BAD_VALUE.says(why))
    }

    /// Returns the attributes of a record whose names `is_wanted` selects, as far as a send takes them back: some headers
    /// break the rules of SQS, and a record can have too many. `limit` returns the size of the queue's largest message.
    pub(super) fn of_record(
        record: &Record,
        is_base64: bool,
        limit: impl Fn() -> usize,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Self {
        let (headers, mut attributes) = (&record.headers, BTreeMap::new());
        if is_base64 {
            // Also if the client has not asked for it: it would take the body for the text that was sent.
            attributes.insert(ENCODING.to_owned(), (STRING.to_owned(), BASE64.into()));
        }
        let is_attribute =
            |name: &str| !is_reserved(name, "narad-") && is_wanted(name) && check_name(name).is_ok();
        let mut found: Vec<_> = headers.iter().filter(|(name, _)| is_attribute(name)).collect();
        // The trace context may come from the request, not from the sender, so it gets the room that is left.
        let trace_rank = |name: &str| TRACE_CONTEXT.iter().position(|trace| *trace == name);
        found.sort_by_key(|(name, _)| trace_rank(name));
        // A record of Kafka that is too large for SQS anyway keeps its headers.
        let mut size = if record.payload.len() > MAX_BYTES { 0 } else { record.payload.len() };
        for (name, value) in found {
            let Some(value) = value.filter(|value| !value.is_empty()) else { continue };
            let stored = headers.iter().find(|(header, _)| header.strip_prefix(TYPE_OF) == Some(name));
            let data_type = stored.and_then(|(_, data_type)| str::from_utf8(data_type?).ok());
            let data_type = data_type.unwrap_or(if as_text(value).is_some() { STRING } else { BINARY });
            let grown = size + name.len() + data_type.len() + value.len();
            let room = if trace_rank(name).is_some() { limit() } else { MAX_BYTES };
            if attributes.len() == MAX_ATTRIBUTES || grown > room || attributes.contains_key(name) {
                continue;
            }
            size = grown;
            let trimmed =
                if data_type.starts_with("Number") { as_text(value).and_then(number::trimmed) } else { None };
            let value = trimmed.map_or_else(|| value.to_vec(), String::into_bytes);
            attributes.insert(name.to_owned(), (data_type.to_owned(), value));
        }
        Self(attributes)
    }

    /// Returns the payload of a message with these attributes and this body.
    pub(super) fn payload(&self, body: String) -> Result<Vec<u8>> {
        match self.0.get(ENCODING) {
            None => Ok(body.into()),
            Some((data_type, value)) if data_type == STRING && value == BASE64.as_bytes() => {
                STANDARD.decode(body).map_err(|_| {
                    BAD_VALUE.says(format!("The body is not base64, although '{ENCODING}' says so."))
                })
            }
            Some(_) => {
                Err(BAD_VALUE.says(format!("The attribute '{ENCODING}' must be the String '{BASE64}'.")))
            }
        }
    }

    /// Returns the names and values of the headers that hold the attributes.
    pub(super) fn values(&self) -> impl Iterator<Item = (&str, Option<&[u8]>)> {
        let stored = self.0.iter().filter(|(name, _)| *name != ENCODING);
        stored.map(|(name, (_, value))| (&**name, Some(&**value)))
    }

    /// Returns true if the sender has given a part of a trace context.
    pub(super) fn has_trace(&self) -> bool {
        self.0.keys().any(|name| TRACE_CONTEXT.iter().any(|trace| trace.eq_ignore_ascii_case(name)))
    }

    /// Returns the names and values of the headers that hold the data types.
    pub(super) fn types(&self) -> impl Iterator<Item = (String, String)> {
        let typed = self.0.iter().filter(|(_, (data_type, _))| data_type != STRING);
        typed.map(|(name, (data_type, _))| (format!("{TYPE_OF}{name}"), data_type.clone()))
    }

    /// Returns the checksum that clients verify, or `None` without attributes.
    pub(super) fn md5(&self) -> Option<Checksum> {
        let mut digest = Md5::new();
        let with_length = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes(), bytes].concat();
        for (name, (data_type, value)) in &self.0 {
            digest.update(with_length(name.as_bytes()));
            digest.update(with_length(data_type.as_bytes()));
            digest.update([if data_type.starts_with(BINARY) { 2 } else { 1 }]);
            digest.update(with_length(value));
        }
        (!self.0.is_empty()).then(|| Checksum(digest.finalize().into()))
    }

    pub(super) fn into_json(self) -> Value {
        let entries =
            self.0.into_iter().map(|(name, (data_type, value))| match data_type.starts_with(BINARY) {
                true => (name, json!({ "DataType": data_type, "BinaryValue": STANDARD.encode(value) })),
                false => {
                    (name, json!({ "DataType": data_type, "StringValue": String::from_utf8_lossy(&value) }))
                }
            });
        entries.collect()
    }
}

/// Returns how many bytes a text in base64 stands for.
pub(super) fn decoded_size(base64: &str) -> usize {
    base64.trim_end_matches('=').len() * 3 / 4
}

/// Returns the bytes as text, if SQS can carry them so.
pub(super) fn as_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| is_all_text(text))
}

fn is_reserved(name: &str, prefix: &str) -> bool {
    name.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
}

fn check_name(name: &str) -> std::result::Result<(), String> {
    let rule = if !(1..=MAX_NAME).contains(&name.chars().count()) {
        "It must have 1 to 256 characters."
    } else if !name.chars().all(|character| character.is_alphanumeric() || "_-.".contains(character)) {
        "It can only contain alphanumeric characters, hyphens, underscores and dots."
    } else if name.split('.').any(str::is_empty) {
        "It cannot begin or end with a dot, or have two in a row."
    } else if name != ENCODING && ["aws.", "amazon.", "narad-"].iter().any(|prefix| is_reserved(name, prefix))
    {
        "Names that begin with 'AWS.', 'Amazon.' or 'narad-' are reserved."
    } else {
        return Ok(());
    };
    Err(format!("The name of message (user) attribute '{name}' is invalid. {rule}"))
}

/// Returns the data type and the bytes of a value.
pub(super) fn check_value(name: &str, given: Given) -> std::result::Result<(String, Vec<u8>), String> {
    let data_type = given.data_type.unwrap_or_default();
    let base = data_type.split('.').next().filter(|base| [STRING, "Number", BINARY].contains(base));
    let Some(base) = base.filter(|_| data_type.chars().count() <= MAX_NAME && is_all_text(&data_type)) else {
        return Err(format!(
            "The message attribute '{name}' has an invalid message attribute type, the set of supported type prefixes is \
             Binary, Number, and String."
        ));
    };
    if [given.string_list_values, given.binary_list_values].iter().flatten().any(|list| !list.is_empty()) {
        return Err("Message attribute list values in SendMessage operation are not supported.".to_owned());
    }
    let (text, other) = match base {
        BINARY => (given.binary_value, given.string_value),
        _ => (given.string_value, given.binary_value),
    };
    let Some(text) = text.filter(|text| !text.is_empty()) else {
        return Err(format!(
            "Message (user) attribute '{name}' must contain a non-empty value of type '{base}'."
        ));
    };
    if other.is_some_and(|other| !other.is_empty()) {
        return Err(format!("Message (user) attribute '{name}' has multiple values."));
    }
    let value = match base {
        BINARY => STANDARD
            .decode(text)
            .map_err(|_| format!("The value of message (user) attribute '{name}' is not base64."))?,
        STRING if !is_all_text(&text) => {
            return Err(format!(
                "Invalid characters found in the value of message (user) attribute '{name}'."
            ));
        }
        "Number" if !text.trim().parse().is_ok_and(f64::is_finite) || !is_all_text(&text) => {
            return Err(format!("Can't cast the value of message (user) attribute '{name}' to a number."));
        }
        "Number" if number::digits(&text) > MAX_DIGITS => {
            return Err(format!(
                "Message (user) attribute '{name}' number value [{text}] must contain fewer than {MAX_DIGITS} precision digits."
            ));
        }
        _ => text.into_bytes(),
    };
    Ok((data_type, value))
}
