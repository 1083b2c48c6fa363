//! Reads a batch with jiter, which checks payloads faster than serde_json.
//!
//! It gives up on an invalid batch, and on rare JSON, such as very deep nesting or half a surrogate pair. The caller
//! then falls back to serde_json, which reports any error.

use bytes::Bytes;
use jiter::Jiter;
use narad_broker::{MAX_BATCH_MESSAGES, Message};
use serde::de::DeserializeOwned;

use super::{MessageBody, message_of, string};

/// Reads `{"messages":[…]}`. Returns `None` if it gives up.
pub(super) fn read(body: &Bytes) -> Option<Vec<Message>> {
    // jiter does not check the encoding of what it skips.
    let input = &mut str::from_utf8(body).ok()?;
    let json = &mut Jiter::new(body);
    json.next_object().ok()?.filter(|&name| name == "messages")?;
    // Bounded by the body's size, so that a small request reserves little.
    let mut messages = Vec::with_capacity(MAX_BATCH_MESSAGES.min(body.len() / size_of::<Message>()));
    let mut next = json.next_array().ok()?;
    while next.is_some() {
        if messages.len() == MAX_BATCH_MESSAGES {
            return None;
        }
        messages.push(message_of(body, next_message(json, input)?).ok()?);
        next = json.array_step().ok()?;
    }
    (json.next_key().ok()?.is_none() && json.finish().is_ok()).then_some(messages)
}

/// Reads a message. `input` is the text that `json` parses.
fn next_message<'a>(json: &mut Jiter<'a>, input: &mut &'a str) -> Option<MessageBody<'a>> {
    let [mut payload, mut payload_encoding, mut key, mut key_encoding] = [None; 4];
    let [mut partition, mut headers, mut deliver_after_ms, mut deliver_at_ms] = [None; 4];
    let mut next = json.next_object_bytes().ok()?;
    while let Some(name) = next {
        let field = match name {
            b"payload" => &mut payload,
            b"payload_encoding" => &mut payload_encoding,
            b"key" => &mut key,
            b"key_encoding" => &mut key_encoding,
            b"partition" => &mut partition,
            b"headers" => &mut headers,
            b"deliver_after_ms" => &mut deliver_after_ms,
            b"deliver_at_ms" => &mut deliver_at_ms,
            _ => return None,
        };
        let is_duplicate = field.replace(next_value(json, input)?).is_some();
        if is_duplicate {
            return None;
        }
        next = json.next_key_bytes().ok()?;
    }
    Some(MessageBody {
        payload: payload?,
        payload_encoding: optional(payload_encoding).ok()?,
        key: optional(key).ok()?,
        key_encoding: optional(key_encoding).ok()?,
        partition: optional(partition).ok()?,
        headers: optional(headers).ok()?,
        deliver_after_ms: optional(deliver_after_ms).ok()?,
        deliver_at_ms: optional(deliver_at_ms).ok()?,
    })
}

/// Checks the next value, and returns its text. May replace `json` and `input` with what follows the value.
fn next_value<'a>(json: &mut Jiter<'a>, input: &mut &'a str) -> Option<&'a str> {
    let kind = json.peek().ok()?;
    let start = json.current_index();
    if let Some((string, rest)) = string::split(input.get(start..)?) {
        // jiter cannot seek. It does not track nesting either, so a new one can go on from here.
        (*json, *input) = (Jiter::new(rest.as_bytes()), rest);
        return Some(string);
    }
    json.known_skip(kind).ok()?;
    input.get(start..json.current_index())
}

/// Parses a field that may be missing or `null`.
fn optional<T: DeserializeOwned>(raw: Option<&str>) -> serde_json::Result<Option<T>> {
    raw.map_or(Ok(None), serde_json::from_str)
}

#[cfg(test)]
mod tests {
    use super::{
        super::{parse, read_each},
        *,
    };

    #[test]
    fn both_ways_to_read_take_the_same_bodies() {
        for (body, is_taken) in [
            (r#" { "messages" : LIST } "#, true),
            (r#"{"m\u0065ssages":LIST}"#, true),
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
            assert_eq!(read(&body), read_each(&body).ok(), "{body:?}");
        }
    }

    #[test]
    fn both_ways_agree_after_any_change_of_one_byte() {
        let valid = r#"{"messages":[
            {"payload": {"a":[-10.5e+3,0,true,false,null,{},[]],"é\n\u00e9":"more than sixteen bytes"} ,"key":null},
            {"payload":"/w==","payload_encoding":"base64","key":"k","partition":2,"deliver_after_ms":3},
            {"payload":"{\"a\":[\"\",\"more than thirty-two bytes\"]}","key":"\\"},
            {"key":"/w==","key_encoding":"base64","headers":{"h":"v"},"deliver_at_ms":4,"payload":10}]}"#;
        assert_eq!(read(&valid.into()).unwrap().len(), 4);

        for at in 0..valid.len() {
            let (before, rest) = valid.as_bytes().split_at(at);
            let changed = (0..=u8::MAX)
                .flat_map(|byte| [rest, &rest[1..]].map(|rest| [before, &[byte], rest].concat()));
            for body in changed.chain([before.to_vec(), [before, &rest[1..]].concat()]).map(Bytes::from) {
                assert_eq!(read(&body), read_each(&body).ok(), "{body:?}");
            }
        }
    }

    #[test]
    fn rare_json_is_still_accepted() {
        let deep = "[".repeat(1000) + &"]".repeat(1000);
        let long = "9".repeat(5000);
        for (name, payload) in
            [("payload", &*deep), ("payload", &long), ("payload", r#""\ud800""#), (r"p\u0061yload", "1")]
        {
            let body = Bytes::from(format!(r#"{{"messages":[{{"{name}":{payload}}}]}}"#));

            assert_eq!(parse(&body).unwrap()[0].payload, payload);
        }
    }
}
