//! A consumed message. Reads the binary lists of `/v1`, and writes messages as JSON.
//!
//! A JSON payload is never parsed and written again, because that would change white space and number formats.

use base64::{Engine, prelude::BASE64_STANDARD};
use serde::Serialize;
use serde_json::{
    Map, Number, Value, json,
    value::{RawValue, to_raw_value},
};

use super::batch::{Content, LIST_MAGIC, Unread};

/// A message as it was produced.
#[derive(Debug, Clone, PartialEq)]
pub struct Message {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The message's offset in the partition.
    pub offset: u64,
    /// The key; empty if there is none.
    pub key: Vec<u8>,
    /// The message, byte for byte.
    pub payload: Vec<u8>,
    /// True if the payload is null.
    pub is_tombstone: bool,
    /// The commit time in Unix seconds.
    pub timestamp: Number,
    /// The headers as the server states them; `None` if there are none.
    pub headers: Option<Map<String, Value>>,
    /// The receipt that settles the lease; `None` on replay.
    pub receipt: Option<String>,
    /// How often the message was delivered; `None` on replay.
    pub deliveries: Option<u32>,
}

/// Consecutive messages of a partition, without those that were deleted or cannot be read.
#[derive(Debug)]
pub struct Run {
    /// The messages, by offset. Empty only at the end of the partition.
    pub messages: Vec<Message>,
    /// Where the next read begins.
    pub next_offset: u64,
    /// True if compaction has removed all offsets that are missing.
    pub is_compacted: bool,
}

/// Parses the answer to a batch consume request. The error says what is wrong with the answer.
pub(super) fn parse_batch(topic: &str, body: &[u8]) -> Result<Vec<Message>, &'static str> {
    parse_list(topic, body).map(|list| list.messages)
}

/// Parses the answer to a request for consecutive messages. The error says what is wrong with the answer.
pub(super) fn parse_run(topic: &str, body: &[u8]) -> Result<Run, &'static str> {
    let run = parse_list(topic, body)?;
    if run.next_offset.cast_signed() < 0 { Err("it has no next_offset") } else { Ok(run) }
}

/// Parses a list of messages. If they are leased, its `next_offset` is -1 as a signed number.
fn parse_list(topic: &str, body: &[u8]) -> Result<Run, &'static str> {
    let mut unread = Unread(body.strip_prefix(LIST_MAGIC).ok_or("it is no list of messages")?);
    let count = unread.u32()?;
    let next_offset = unread.u64()?;
    let is_compacted = unread.fixed()? != [0];
    let mut messages = Vec::new();
    for _ in 0..count {
        let partition = unread.u32()?;
        let offset = unread.u64()?;
        let timestamp = unread.u64()?.cast_signed().div_euclid(1000).into();
        let deliveries = unread.u32()?;
        let receipt = Some(unread.text()?).filter(|handle| !handle.is_empty());
        let Content { key, headers, payload, .. } = unread.content()?;
        messages.push(Message {
            topic: topic.to_owned(),
            partition,
            offset,
            key: key.to_vec(),
            payload: payload.unwrap_or_default().to_vec(),
            is_tombstone: payload.is_none(),
            timestamp,
            headers: (!headers.is_empty()).then(|| json_headers(&headers)),
            receipt: receipt.map(str::to_owned),
            deliveries: receipt.map(|_| deliveries),
        });
    }
    unread.end()?;
    Ok(Run { messages, next_offset, is_compacted })
}

/// Returns headers as the JSON form has them: sorted by name, with a list for a name that comes several times.
fn json_headers(headers: &[(&str, Option<&[u8]>)]) -> Map<String, Value> {
    let value = |bytes: Option<&[u8]>| {
        let Some(bytes) = bytes else { return Value::Null };
        str::from_utf8(bytes).map_or_else(|_| json!({"base64": BASE64_STANDARD.encode(bytes)}), Value::from)
    };
    let mut sorted = headers.to_vec();
    sorted.sort_by_key(|(name, _)| *name);
    let field = |of_name: &[(&str, Option<&[u8]>)]| match of_name {
        [] => None,
        [(name, only)] => Some(((*name).to_owned(), value(*only))),
        [(name, _), ..] => Some(((*name).to_owned(), of_name.iter().map(|(_, one)| value(*one)).collect())),
    };
    sorted.chunk_by(|(one, _), (next, _)| one == next).filter_map(field).collect()
}

/// Writes the message as a JSON object on one line. A line break inside a JSON payload becomes a space, which does not
/// change its value.
impl Serialize for Message {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Line<'a> {
            topic: &'a str,
            partition: u32,
            offset: u64,
            #[serde(skip_serializing_if = "str::is_empty")]
            key: &'a str,
            #[serde(skip_serializing_if = "Option::is_none")]
            key_encoding: Option<&'a str>,
            payload: Box<RawValue>,
            #[serde(skip_serializing_if = "Option::is_none")]
            payload_encoding: Option<&'a str>,
            payload_type: &'a str,
            timestamp: &'a Number,
            #[serde(skip_serializing_if = "Option::is_none")]
            headers: Option<&'a Map<String, Value>>,
            #[serde(skip_serializing_if = "Option::is_none")]
            receipt_handle: Option<&'a str>,
            #[serde(skip_serializing_if = "Option::is_none")]
            deliveries: Option<u32>,
        }
        let base64 = Some("base64");
        let encoded_key;
        let (key, key_encoding) = match std::str::from_utf8(&self.key) {
            Ok(text) => (text, None),
            Err(_) => {
                encoded_key = BASE64_STANDARD.encode(&self.key);
                (encoded_key.as_str(), base64)
            }
        };
        let (payload_type, payload) = match str::from_utf8(&self.payload) {
            _ if self.is_tombstone => ("null", to_raw_value(&Value::Null)),
            Ok(text) if let Ok(json) = serde_json::from_str::<&RawValue>(text) => {
                ("json", RawValue::from_string(json.get().replace(['\n', '\r'], " ")))
            }
            Ok(text) => ("text", to_raw_value(text)),
            Err(_) => ("binary", to_raw_value(&BASE64_STANDARD.encode(&self.payload))),
        };
        Line {
            topic: &self.topic,
            partition: self.partition,
            offset: self.offset,
            key,
            key_encoding,
            payload: payload.map_err(serde::ser::Error::custom)?,
            payload_encoding: base64.filter(|_| payload_type == "binary"),
            payload_type,
            timestamp: &self.timestamp,
            headers: self.headers.as_ref(),
            receipt_handle: self.receipt.as_deref(),
            deliveries: self.deliveries,
        }
        .serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leased message with a key and the headers `b`, `a` and `b`, and then a tombstone.
    const BINARY: &[u8] = b"NRM1\0\0\0\x02\xff\xff\xff\xff\xff\xff\xff\xff\0\
        \0\0\0\x01\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\x07\xcf\0\0\0\x02\0\0\0\x051:7:9\
        \x03\0\0\0\x01\xff\0\0\0\x03\
        \0\0\0\x01b\0\0\0\x01\xff\0\0\0\x01a\0\0\0\x01x\0\0\0\x01b\xff\xff\xff\xff\0\0\0\x03 {}\
        \0\0\0\x01\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\xff\xff\xff\xff";

    #[test]
    fn a_message_is_written_with_the_fields_of_the_json_form() {
        let messages = parse_batch("t", BINARY).unwrap();

        let written: Value = serde_json::from_str(&serde_json::to_string(&messages).unwrap()).unwrap();

        assert_eq!(messages[0].payload, b" {}");
        assert_eq!(
            written,
            json!([
                {"topic": "t", "partition": 1, "offset": 7, "timestamp": 1, "deliveries": 2,
                 "receipt_handle": "1:7:9", "key": "/w==", "key_encoding": "base64",
                 "headers": {"a": "x", "b": [{"base64": "/w=="}, null]}, "payload_type": "json", "payload": {}},
                {"topic": "t", "partition": 1, "offset": 8, "timestamp": 0, "payload_type": "null", "payload": null},
            ])
        );
    }

    #[test]
    fn a_binary_answer_that_is_cut_or_goes_on_is_an_error() {
        for length in 0..BINARY.len() {
            assert!(parse_batch("t", &BINARY[..length]).is_err(), "{length}");
        }
        assert!(parse_batch("t", &[BINARY, b"x"].concat()).is_err());
    }

    #[test]
    fn a_program_gets_one_line_for_each_type_of_payload() {
        for (payload, expected) in [
            (&b"{\"a\":\n1.0}"[..], r#""payload":{"a": 1.0},"payload_type":"json""#),
            (&b"line\nbreak"[..], r#""payload":"line\nbreak","payload_type":"text""#),
            (&b"\xff"[..], r#""payload":"/w==","payload_encoding":"base64","payload_type":"binary""#),
        ] {
            let message =
                Message { payload: payload.to_vec(), ..parse_batch("t", BINARY).unwrap().remove(0) };

            let line = serde_json::to_string(&message).unwrap();

            assert!(line.contains(expected), "{line}");
        }
    }
}
