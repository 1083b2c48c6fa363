//! Reads a batch faster than serde_json does.
//!
//! It gives up on an invalid or empty batch, and on rare JSON, such as very deep nesting or an escape in a field's name.
//! The caller then falls back to serde_json, which reports any error.

use std::mem;

use bytes::Bytes;
use narad_broker::{MAX_BATCH_MESSAGES, Message};
use serde::de::DeserializeOwned;

use super::{MessageBody, message_of, unread::Unread};

/// Reads `{"messages":[…]}`. Returns `None` if it gives up.
pub(super) fn read(body: &Bytes) -> Option<Vec<Message>> {
    let json = &mut Unread(simdutf8::basic::from_utf8(body).ok()?);
    json.require(["{", r#""messages""#, ":", "["])?;
    // Bounded by the body's size, so that a small request reserves little.
    let mut messages = Vec::with_capacity(MAX_BATCH_MESSAGES.min(body.len() / size_of::<Message>()));
    while messages.is_empty() || json.take(",") {
        if messages.len() == MAX_BATCH_MESSAGES {
            return None;
        }
        json.require(["{"])?;
        let payload = if json.take(r#""payload":"#) { Some(json.value()?) } else { None };
        // A message with only a payload needs none of the work for optional fields.
        if json.take("}") {
            messages.push(Message { payload: body.slice_ref(payload?.as_bytes()), ..Message::default() });
        } else {
            messages.push(message_of(body, other_fields(json, payload)?).ok()?);
        }
    }
    json.require(["]", "}"])?;
    json.skip_space().is_empty().then_some(messages)
}

/// Reads the rest of a message, after its `{` or after a `payload` that came first.
fn other_fields<'a>(json: &mut Unread<'a>, mut payload: Option<&'a str>) -> Option<MessageBody<'a>> {
    let [mut payload_encoding, mut key, mut key_encoding] = [None; 3];
    let [mut partition, mut headers, mut deliver_after_ms, mut deliver_at_ms] = [None; 4];
    let mut is_first = payload.is_none();
    while mem::take(&mut is_first) || json.take(",") {
        let field = match json.name()? {
            "payload" => &mut payload,
            "payload_encoding" => &mut payload_encoding,
            "key" => &mut key,
            "key_encoding" => &mut key_encoding,
            "partition" => &mut partition,
            "headers" => &mut headers,
            "deliver_after_ms" => &mut deliver_after_ms,
            "deliver_at_ms" => &mut deliver_at_ms,
            _ => return None,
        };
        let is_duplicate = field.replace(json.value()?).is_some();
        if is_duplicate {
            return None;
        }
    }
    json.require(["}"])?;
    Some(MessageBody {
        payload: payload?,
        payload_encoding: optional(payload_encoding).ok()?,
        key: optional(key).ok()?,
        key_encoding: optional(key_encoding).ok()?,
        partition: optional(partition).ok()?,
        headers: optional(headers).ok()?,
        deliver_after_ms: optional(deliver_after_ms).ok()?,
        deliver_at_ms: optional(deliver_at_ms).ok()?,
        tombstone: None,
    })
}

/// Parses a field that may be missing or `null`.
fn optional<T: DeserializeOwned>(raw: Option<&str>) -> serde_json::Result<Option<T>> {
    raw.map_or(Ok(None), serde_json::from_str)
}

#[cfg(test)]
mod tests {
    use super::{
        super::{parse_json, read_each},
        *,
    };

    #[test]
    fn both_ways_to_read_take_the_same_bodies() {
        for (body, is_taken) in [
            (r#" { "messages" : LIST } "#, true),
            (r#"{"messages":LIST,"messages":LIST}"#, false),
            (r#"{"messages":LIST,"key":"k"}"#, false),
            (r#"{"messages":LIST}{"messages":LIST}"#, false),
            (r#"{"messages":{"messages":LIST}}"#, false),
            (r#"{"messages":LIST,}"#, false),
            (r#"{"messages":LIST"#, false),
            (r#"{"other":LIST}"#, false),
            ("LIST", false),
            ("{}", false),
        ] {
            let body = Bytes::from(body.replace("LIST", r#"[{"payload":1},{"key":"k","payload":[]}]"#));

            assert_eq!(read(&body).is_some(), is_taken, "{body:?}");
            assert_eq!(read(&body), read_each(&body).ok().map(|read| read.messages), "{body:?}");
        }
    }

    #[test]
    fn both_ways_agree_after_any_change_of_one_byte() {
        let valid = r#"{"messages":[
            {"payload": {"a":[-10.5e+3,0,true,false,null,{},[]],"é\n\u00e9":"more than sixteen bytes"} ,"key":null},
            {"payload":"/w==","payload_encoding":"base64","key":"k","partition":2,"deliver_after_ms":3},
            {"payload":"{\"a\":[\"\",\"more than thirty-two bytes\"]}","key":"\\"},
            {"payload":"alone"},{"payload":1},
            {"key":"/w==","key_encoding":"base64","headers":{"h":"v"},"deliver_at_ms":4,"payload":10}]}"#;
        assert_eq!(read(&valid.into()).unwrap().len(), 6);

        for at in 0..valid.len() {
            let (before, rest) = valid.as_bytes().split_at(at);
            let changed = (0..=u8::MAX)
                .flat_map(|byte| [rest, &rest[1..]].map(|rest| [before, &[byte], rest].concat()));
            for body in changed.chain([before.to_vec(), [before, &rest[1..]].concat()]).map(Bytes::from) {
                assert_eq!(read(&body), read_each(&body).ok().map(|read| read.messages), "{body:?}");
            }
        }
    }

    #[test]
    fn the_last_string_is_read_wherever_its_block_ends() {
        for length in 0..100 {
            let payload = format!(r#""{}\"""#, "a".repeat(length));
            let body = Bytes::from(format!(r#"{{"messages":[{{"payload":{payload}}}]}}"#));

            assert_eq!(read(&body).unwrap()[0].payload, payload);
        }
    }

    #[test]
    fn rare_json_is_still_accepted() {
        assert_eq!(
            parse_json(&r#"{"m\u0065ssages":[{"payload":1}]}"#.into()).unwrap().messages[0].payload,
            "1"
        );
        let deep = "[".repeat(1000) + &"]".repeat(1000);
        let long = "9".repeat(5000);
        for (name, payload) in
            [("payload", &*deep), ("payload", &long), ("payload", r#""\ud800""#), (r"p\u0061yload", "1")]
        {
            let body = Bytes::from(format!(r#"{{"messages":[{{"{name}":{payload}}}]}}"#));

            assert_eq!(parse_json(&body).unwrap().messages[0].payload, payload);
        }
    }
}
