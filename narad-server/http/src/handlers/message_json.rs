//! Encodes messages as JSON. The object is written by hand, so that a JSON payload is passed on byte for byte.

use std::io::{self, Write};

use axum::http::StatusCode;
use base64::{Engine, display::Base64Display, engine::general_purpose::STANDARD};
use narad_core::{format::Record, identity::PartitionId};
use narad_queue::leases::Receipt;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Serialize, de::IgnoredAny};

use crate::{ApiError, requests::headers::JsonHeaders};

/// Everything except the payload. At least one field is always present, so the payload can follow a comma.
// The `serde` attributes only tell the schema which fields `Object::write` can leave out.
#[derive(JsonSchema)]
#[schemars(rename = "Message", transform = with_payload)]
#[expect(dead_code, reason = "its schema is what counts")]
struct Head<'a> {
    topic: &'a str,
    partition: u32,
    offset: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_encoding: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_encoding: Option<&'static str>,
    #[serde(skip_serializing_if = "Headers::is_empty")]
    headers: JsonHeaders,
    #[schemars(extend("enum" = ["json", "text", "binary", "null"]))]
    payload_type: &'static str,
    timestamp: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    receipt_handle: Option<&'a str>,
    /// How often the message was delivered to the group, this time included. Only with a lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    deliveries: Option<u32>,
}

/// Appends `start` and the value as JSON, or nothing if there is no value.
#[inline]
fn field(body: &mut Vec<u8>, start: &str, value: Option<impl Serialize>) -> io::Result<()> {
    let Some(value) = value else { return Ok(()) };
    body.extend_from_slice(start.as_bytes());
    Ok(serde_json::to_writer(body, &value)?)
}

/// The lease of a message.
#[derive(Clone, Copy)]
pub(crate) struct Lease {
    pub(crate) receipt: Receipt,
    pub(crate) deliveries: u32,
}

fn with_payload(head: &mut Schema) {
    let object = head.ensure_object();
    if let Some(serde_json::Value::Object(fields)) = object.get_mut("properties") {
        fields.insert("payload".to_owned(), serde_json::json!({"description": "Any JSON value"}));
    }
    if let Some(serde_json::Value::Array(required)) = object.get_mut("required") {
        required.push("payload".into());
    }
}

/// Room for the fields around the payload of a message without headers, in bytes.
const USUAL_HEAD_BYTES: usize = 256;

/// Returns the schema of a consume response: a message or a list of messages.
pub(crate) fn delivered(answers: &mut SchemaGenerator) -> Schema {
    let message = answers.subschema_for::<Head<'_>>();
    let list = schemars::json_schema!({
        "type": "object",
        "properties": {
            "messages": {"type": "array", "items": message},
            "next_offset": {
                "type": "integer",
                "minimum": 0,
                "description": "With `offset`: where the next read begins",
            },
            "compacted": {
                "type": "boolean",
                "description": "With `offset`: present if offsets are missing, and compaction has removed all of them",
            },
        },
        "required": ["messages"],
    });
    schemars::json_schema!({"oneOf": [message, list]})
}

pub(super) fn unwritten(error: &io::Error) -> ApiError {
    ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("the message could not be written: {error}"))
}

/// A message in a response.
pub(crate) struct Object<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: PartitionId,
    pub(crate) record: &'a Record,
    /// `None` in a replay.
    pub(crate) lease: Option<Lease>,
}

impl Object<'_> {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, ApiError> {
        let mut body = Vec::with_capacity(self.usual_bytes());
        self.write(&mut body).map_err(|error| unwritten(&error))?;
        Ok(body)
    }

    pub(super) fn usual_bytes(&self) -> usize {
        USUAL_HEAD_BYTES + self.record.size()
    }

    /// Appends the JSON object. A derived `Serialize` is slower, because it searches each name for characters to escape.
    pub(super) fn write(&self, body: &mut Vec<u8>) -> io::Result<()> {
        let &Self { topic, partition, record, lease } = self;
        let (payload_type, payload) = classify(record);
        field(body, r#"{"topic":"#, Some(topic))?;
        field(body, r#","partition":"#, Some(partition.0))?;
        field(body, r#","offset":"#, Some(record.offset.get()))?;
        match std::str::from_utf8(&record.key) {
            Ok(key) => field(body, r#","key":"#, Some(key).filter(|key| !key.is_empty()))?,
            Err(_) => write!(body, r#","key":"{}","key_encoding":"base64""#, STANDARD.encode(&record.key))?,
        }
        field(body, r#","payload_encoding":"#, (payload_type == "binary").then_some("base64"))?;
        field(body, r#","headers":"#, Some(&record.headers).filter(|headers| !headers.is_empty()))?;
        field(body, r#","payload_type":"#, Some(payload_type))?;
        field(body, r#","timestamp":"#, Some(record.committed_at_ms.div_euclid(1000)))?;
        if let Some(Lease { receipt, deliveries }) = lease {
            write!(body, r#","receipt_handle":"{receipt}""#)?;
            field(body, r#","deliveries":"#, Some(deliveries))?;
        }
        body.extend_from_slice(b",\"payload\":");
        match payload {
            Payload::Json(json) => body.extend_from_slice(json.as_bytes()),
            Payload::Text(text) => serde_json::to_writer(&mut *body, text)?,
            Payload::Binary(bytes) => write!(body, "\"{}\"", Base64Display::new(bytes, &STANDARD))?,
        }
        body.push(b'}');
        Ok(())
    }
}

enum Payload<'a> {
    Json(&'a str),
    Text(&'a str),
    Binary(&'a [u8]),
}

/// Returns the type of the payload, and how it is written.
fn classify(record: &Record) -> (&'static str, Payload<'_>) {
    match std::str::from_utf8(&record.payload) {
        _ if record.null_payload => ("null", Payload::Json("null")),
        Ok(text) if serde_json::from_str::<IgnoredAny>(text).is_ok() => ("json", Payload::Json(text)),
        Ok(text) => ("text", Payload::Text(text)),
        Err(_) => ("binary", Payload::Binary(&record.payload)),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use narad_core::format::{Batch, Headers, Offset, RecordParts};
    use serde_json::{Value, json};

    use super::*;

    fn object(key: &[u8], payload: &[u8]) -> String {
        let mut batch = Batch::of(key, payload);
        batch.stamp(1_700_000_000_999);
        let raw = bytes::Bytes::copy_from_slice(&batch.as_bytes()[4..]);
        let record = Record::decode(Offset::from(7), &raw).unwrap();
        let receipt = Receipt { partition: PartitionId(2), offset: record.offset, nonce: 5 };
        String::from_utf8(encode(&record, Some(Lease { receipt, deliveries: 3 }))).unwrap()
    }

    fn encode(record: &Record, lease: Option<Lease>) -> Vec<u8> {
        Object { topic: "t", partition: PartitionId(2), record, lease }.encode().unwrap()
    }

    #[test]
    fn json_comes_back_byte_for_byte() {
        for payload in
            ["{ \"a\" :\t1.0e2 }\n", " null", "\"\\u0041\"", "[1,\r\n2]", "123456789012345678901234567890"]
        {
            let object = object(b"", payload.as_bytes());
            assert!(object.ends_with(&format!(",\"payload\":{payload}}}")), "{object}");
            let value: Value = serde_json::from_str(&object).unwrap();
            assert_eq!(value["payload_type"], "json");
        }
    }

    #[test]
    fn other_payloads_and_keys_say_what_they_are() {
        let value: Value = serde_json::from_str(&object(b"k", b"hello\n")).unwrap();
        assert_eq!(
            value,
            json!({"topic": "t", "partition": 2, "offset": 7, "key": "k", "payload": "hello\n", "payload_type": "text",
                   "timestamp": 1_700_000_000, "receipt_handle": "2:7:5", "deliveries": 3})
        );
        let value: Value = serde_json::from_str(&object(b"\xff", b"\xfe{}")).unwrap();
        assert_eq!(
            (&value["key"], &value["key_encoding"], &value["payload"], &value["payload_encoding"]),
            (&json!("/w=="), &json!("base64"), &json!("/nt9"), &json!("base64"))
        );
        let value: Value = serde_json::from_str(&object(b"", b"")).unwrap();
        assert_eq!(
            (&value["payload"], &value["payload_type"], value.get("key")),
            (&json!(""), &json!("text"), None)
        );
    }

    #[test]
    fn the_written_fields_are_those_of_the_schema() {
        let raw = bytes::Bytes::copy_from_slice(&Batch::of(b"\xff", b"\xff").as_bytes()[4..]);
        let mut record = Record::decode(Offset::ZERO, &raw).unwrap();
        record.headers = Headers::new([("name", None)]).unwrap();
        let lease = Lease { receipt: "2:0:5".parse().unwrap(), deliveries: 1 };
        let names = |object: &Value| BTreeSet::from_iter(object.as_object().unwrap().keys().cloned());

        let written = serde_json::from_slice(&encode(&record, Some(lease))).unwrap();

        assert_eq!(names(&written), names(&schemars::schema_for!(Head<'_>).as_value()["properties"]));
    }

    #[test]
    fn ms_05_a_null_key_is_absent_and_a_null_payload_is_null() {
        let mut batch = Batch::new();
        batch.push_parts(RecordParts { key: None, payload: None, ..RecordParts::new(b"", b"") });
        let raw = bytes::Bytes::copy_from_slice(&batch.as_bytes()[4..]);
        let record = Record::decode(Offset::from(7), &raw).unwrap();
        let object = encode(&record, None);
        assert_eq!(
            serde_json::from_slice::<Value>(&object).unwrap(),
            json!({"topic": "t", "partition": 2, "offset": 7, "payload": null, "payload_type": "null", "timestamp": 0})
        );
    }

    #[test]
    fn what_only_looks_like_json_is_text() {
        for payload in ["{", "1 2", "\u{feff}{}", "NaN", "-Infinity", "{'a':1}", "01", "\"a\nb\""] {
            let value: Value = serde_json::from_str(&object(b"", payload.as_bytes())).unwrap();
            assert_eq!((&value["payload"], &value["payload_type"]), (&json!(payload), &json!("text")));
        }
    }

    #[test]
    fn deep_nesting_is_checked_without_recursion() {
        let deep = [vec![b'['; 200_000], vec![b']'; 200_000]].concat();
        assert!(object(b"", &deep).contains("\"payload_type\":\"json\""));
    }
}
