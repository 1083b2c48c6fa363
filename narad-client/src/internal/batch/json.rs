//! Writes a batch as JSON, so that a broker stores exactly what the binary form says.

use std::io::Write;

use base64::{prelude::BASE64_STANDARD, write::EncoderWriter};
use serde::de::IgnoredAny;

use super::{Content, Deliver};

pub(super) fn body(messages: &[Content<'_>]) -> Vec<u8> {
    let mut body = br#"{"messages":["#.to_vec();
    for (index, message) in messages.iter().enumerate() {
        if index > 0 {
            body.push(b',');
        }
        write_message(message, &mut body);
    }
    body.extend_from_slice(b"]}");
    body
}

fn write_message(Content { key, headers, partition, deliver, payload }: &Content<'_>, body: &mut Vec<u8>) {
    body.extend_from_slice(br#"{"payload":"#);
    match payload {
        None => body.extend_from_slice(br#"null,"tombstone":true"#),
        Some(payload) if is_bare_json(payload) => body.extend_from_slice(payload),
        Some(payload) => {
            write_base64(payload, body);
            body.extend_from_slice(br#","payload_encoding":"base64""#);
        }
    }
    if !key.is_empty() {
        body.extend_from_slice(br#","key":"#);
        if let Ok(key) = str::from_utf8(key) {
            write_string(key, body);
        } else {
            write_base64(key, body);
            body.extend_from_slice(br#","key_encoding":"base64""#);
        }
    }
    // Writing to a vector cannot fail.
    if let Some(partition) = partition {
        _ = write!(body, r#","partition":{partition}"#);
    }
    match deliver {
        Some(Deliver::AfterMs(ms)) => _ = write!(body, r#","deliver_after_ms":{ms}"#),
        Some(Deliver::AtUnixMs(ms)) => _ = write!(body, r#","deliver_at_ms":{ms}"#),
        None => {}
    }
    if !headers.is_empty() {
        write_headers(headers, body);
    }
    body.push(b'}');
}

/// Returns true if `payload` is one JSON value without white space around it. A batch keeps such a payload as it is.
fn is_bare_json(payload: &[u8]) -> bool {
    payload.trim_ascii().len() == payload.len()
        && str::from_utf8(payload).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok())
}

/// The broker takes a name that comes twice in the object as two headers.
fn write_headers(headers: &[(&str, Option<&[u8]>)], body: &mut Vec<u8>) {
    body.extend_from_slice(br#","headers":"#);
    for (index, (name, value)) in headers.iter().enumerate() {
        body.push(if index == 0 { b'{' } else { b',' });
        write_string(name, body);
        body.push(b':');
        match value.map(|value| str::from_utf8(value).map_err(|_| value)) {
            None => body.extend_from_slice(b"null"),
            Some(Ok(text)) => write_string(text, body),
            Some(Err(bytes)) => {
                body.extend_from_slice(br#"{"base64":"#);
                write_base64(bytes, body);
                body.push(b'}');
            }
        }
    }
    body.push(b'}');
}

fn write_string(text: &str, body: &mut Vec<u8>) {
    _ = serde_json::to_writer(body, text);
}

fn write_base64(bytes: &[u8], body: &mut Vec<u8>) {
    body.push(b'"');
    // The writer adds the last characters when it is dropped.
    _ = EncoderWriter::new(&mut *body, &BASE64_STANDARD).write_all(bytes);
    body.push(b'"');
}
