//! Writes lines as the body of a batch. Each is stored exactly as if it had been produced alone.

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use serde_json::Value;

use crate::client::Target;

/// The JSON that all messages for one target have in common.
pub(super) struct Envelope {
    /// A message up to the first character of its payload.
    head: String,
}

impl Envelope {
    pub(super) fn new(target: &Target) -> Self {
        let fields = fields_of(target);
        // Only base64 keeps every line as it is: JSON would lose the white space around it.
        Self { head: format!(r#"{{{fields}"payload_encoding":"base64","payload":""#) }
    }

    /// Returns about how many bytes `payload` takes in a body.
    pub(super) fn size_of(&self, payload: &[u8]) -> usize {
        self.head.len() + payload.len().div_ceil(3) * 4
    }

    pub(super) fn body(&self, payloads: &[&Bytes]) -> Bytes {
        let mut body = String::from(r#"{"messages":["#);
        for (index, payload) in payloads.iter().enumerate() {
            body += if index == 0 { "" } else { "," };
            body += &self.head;
            BASE64_STANDARD.encode_string(payload, &mut body);
            body += "\"}";
        }
        (body + "]}").into()
    }
}

/// Returns a batch of one message that must get the offset `expected`.
pub(crate) fn append_body(target: &Target, expected: u64, payload: &Bytes) -> Bytes {
    let content = if target.is_tombstone {
        r#""tombstone":true,"payload":null"#.to_owned()
    } else {
        format!(r#""payload_encoding":"base64","payload":"{}""#, BASE64_STANDARD.encode(payload))
    };
    let fields = fields_of(target);
    format!(r#"{{"expected_offset":{expected},"messages":[{{{fields}{content}}}]}}"#).into()
}

/// Returns the fields of a message that `target` sets, each with a comma after it.
fn fields_of(target: &Target) -> String {
    let after = target.deliver_after.map(|pause| pause.as_millis().to_string());
    let fields = [
        ("key", target.key.as_deref().map(|key| Value::from(key).to_string())),
        ("partition", target.partition.map(|partition| partition.to_string())),
        ("headers", (!target.headers.is_empty()).then(|| headers(&target.headers))),
        ("deliver_after_ms", after),
        ("deliver_at_ms", target.deliver_at.map(|time| time.to_string())),
    ];
    fields.into_iter().filter_map(|(name, value)| Some(format!(r#""{name}":{},"#, value?))).collect()
}

/// Returns the headers as HTTP would deliver them: names in lower case, values without the spaces around them, and the
/// values of one name together.
fn headers(given: &[(String, String)]) -> String {
    let mut named: Vec<(String, Vec<&str>)> = Vec::new();
    for (name, value) in given {
        let (name, value) = (name.to_ascii_lowercase(), value.trim_matches(' '));
        match named.iter_mut().find(|(known, _)| *known == name) {
            Some((_, values)) => values.push(value),
            None => named.push((name, vec![value])),
        }
    }
    let field = |(name, values)| format!("{}:{}", Value::from(name), Value::from(values));
    format!("{{{}}}", named.into_iter().map(field).collect::<Vec<_>>().join(","))
}
