//! Produces up to a thousand messages, all or none.

mod binary;

use std::{borrow::Cow, fmt, marker::PhantomData, time::Duration};

use axum::{
    Extension,
    extract::State,
    http::{HeaderMap, Uri},
    response::Response,
};
use bytes::Bytes;
use narad_broker::{
    MAX_BATCH_MESSAGES, Message, Offset, Session, UpTo,
    front_end::{Held, Memory},
};
use narad_core::identity::PartitionId;
use schemars::JsonSchema;
use serde::{
    Deserialize, Deserializer,
    de::{Error, IgnoredAny, MapAccess, SeqAccess, Visitor, value::MapAccessDeserializer},
};
use serde_json::value::RawValue;

use super::{append::append, messages::deliver, stored};
use crate::{
    ApiError, App,
    gate::body::MAX_BATCH_BYTES,
    requests::{
        encoding::{Encoding, read_decoded},
        form::{BINARY, Form},
        headers::{self, JsonHeaders},
        idempotency::idempotency_key,
        params::{
            GivenOffset, NamePath, Ordinal, from_base64, is_object, json_object, offset_of, strict, utf8_body,
        },
    },
};

type Millis = UpTo<{ i64::MAX as u64 }>;

/// The body of a batch.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Batch<'a> {
    #[serde(borrow, deserialize_with = "first_messages")]
    #[schemars(with = "Vec<MessageBody<'a>>", length(min = 1, max = MAX_BATCH_MESSAGES))]
    messages: FirstMessages<Checked<'a>>,
    /// Store the messages only if the first gets this offset. They go to the one partition that they name.
    expected_offset: Option<GivenOffset>,
}

/// The content of a body.
#[derive(Debug, PartialEq)]
struct Parsed {
    messages: Vec<Message>,
    expected: Option<Offset>,
}

/// The first messages of a batch, up to the limit, and the number of all. Messages beyond the limit take no memory.
struct FirstMessages<T> {
    first: Vec<T>,
    count: usize,
}

/// A valid message of a JSON batch.
struct Checked<'a> {
    message: Message,
    /// The part of the body that the message still lacks as its payload.
    payload: Option<&'a str>,
}

// Rare fields are in boxes, because each message of a batch is moved several times.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct MessageBody<'a> {
    /// Stored as it is written: a string keeps its quotes.
    #[serde(borrow)]
    #[schemars(with = "serde_json::Value", required)]
    payload: &'a RawValue,
    #[schemars(extend("enum" = ["base64", "", null]))]
    payload_encoding: Option<Box<str>>,
    key: Option<String>,
    #[schemars(extend("enum" = ["base64", "", null]))]
    key_encoding: Option<Box<str>>,
    partition: Option<Ordinal>,
    headers: Option<Box<JsonHeaders>>,
    /// Consumers get the message after this time.
    deliver_after_ms: Option<Millis>,
    /// Consumers get the message at this time, in Unix milliseconds. Not with `deliver_after_ms`.
    deliver_at_ms: Option<Millis>,
    /// True for a tombstone, which needs a key and the payload `null`.
    tombstone: Option<bool>,
}

pub(crate) async fn produce(
    State(app): State<App>,
    Extension(session): Extension<Session>,
    NamePath(topic): NamePath,
    uri: Uri,
    request: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let mut producer = session.producer(&topic)?;
    if let Some(key) = idempotency_key(&uri, &request, &body)? {
        producer = producer.idempotent(key);
    }
    if !headers::of_request(&request)?.is_empty() {
        let message = "Narad-Header-… is not allowed with a batch: set \"headers\" in each message";
        return Err(ApiError::bad_request(message.to_owned()));
    }
    let encoding = Encoding::of(&request)?;
    let decode = |body, parse: fn(&Bytes) -> _| {
        read_decoded(&app.0.body_memory, encoding, body, MAX_BATCH_BYTES, session.identity(), parse)
    };
    let (Parsed { mut messages, expected }, _held) = match Form::sent(&request) {
        Form::Json => decode(body, parse_json).await?,
        // This does not look at the payloads, so even a large body needs no other thread.
        Form::Binary if encoding == Encoding::Plain => (parse_binary(&body)?, Held::default()),
        Form::Binary => decode(body, parse_binary).await?,
    };
    // Five bytes of a body can be a message. It exists twice on its way.
    let _of_messages = match messages.len() * 2 * Memory::RECORD {
        ..=Memory::FREE => Held::default(),
        bytes => Box::pin(app.0.body_memory.reserve(bytes, &session.identity())).await?,
    };
    let trace = headers::trace_of(&request);
    if !trace.is_empty() {
        messages.iter_mut().for_each(|message| message.trace = trace.clone());
    }
    if let Some(expected) = expected {
        return append(&producer, expected, messages, true).await;
    }
    let accepted = messages.len();
    Ok(stored::of_batch(accepted, &producer.send(messages).await?))
}

/// Returns an error for the first message that is refused.
fn parse_json(body: &Bytes) -> Result<Parsed, ApiError> {
    if body.starts_with(binary::MAGIC) {
        return Err(ApiError::bad_request(format!(
            "body: a JSON object is expected; a binary batch needs Content-Type: {BINARY}"
        )));
    }
    let body = match utf8_body(body)? {
        Cow::Borrowed(part) => body.slice_ref(part.as_bytes()),
        Cow::Owned(converted) => converted.into(),
    };
    let Batch { messages: FirstMessages { first, count }, expected_offset } =
        json_object(&body).map_err(|error| first_refusal(&body).unwrap_or(error))?;
    if count > MAX_BATCH_MESSAGES {
        return Err(too_many(count));
    }
    let whole = |Checked { message, payload }| match payload {
        Some(payload) => Message { payload: body.slice_ref(payload.as_bytes()), ..message },
        None => message,
    };
    let messages = first.into_iter().map(whole).collect();
    Ok(Parsed { messages, expected: expected_offset.map(offset_of) }.detached_from(&body))
}

/// Reads the messages of a refused batch one by one, to say which is wrong. That takes twice as long as one pass.
fn first_refusal(body: &[u8]) -> Option<ApiError> {
    #[derive(Deserialize)]
    struct Unread<'a> {
        #[serde(borrow, deserialize_with = "first_messages")]
        messages: FirstMessages<&'a RawValue>,
    }

    let Unread { messages } = is_object(body).then(|| serde_json::from_slice(body).ok())??;
    messages.first.iter().enumerate().find_map(|(index, raw)| {
        let reason = match raw.get().as_bytes() {
            raw if is_object(raw) => strict(raw).and_then(check).err()?,
            _ => "a JSON object is expected".to_owned(),
        };
        Some(ApiError::bad_request(format!("message {index}: {reason}")))
    })
}

fn parse_binary(body: &Bytes) -> Result<Parsed, ApiError> {
    Ok(binary::read(body)?.detached_from(body))
}

impl Parsed {
    /// Copies the messages out of `body` if they are only a small part of it. A view keeps the whole body in memory.
    fn detached_from(mut self, body: &Bytes) -> Self {
        let kept: usize = self.messages.iter().map(|message| message.payload.len()).sum();
        if kept < body.len() / 2 {
            for message in &mut self.messages {
                message.key = Bytes::copy_from_slice(&message.key);
                message.payload = Bytes::copy_from_slice(&message.payload);
            }
        }
        self
    }
}

fn too_many(count: usize) -> ApiError {
    ApiError::bad_request(format!("messages: 1 to {MAX_BATCH_MESSAGES}, not {count}")).refused_by("message")
}

impl<'a> Deserialize<'a> for Checked<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        /// By itself, `MessageBody` would also take an array.
        struct Object;

        impl<'a> Visitor<'a> for Object {
            type Value = Checked<'a>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON object")
            }

            fn visit_map<A: MapAccess<'a>>(self, map: A) -> Result<Self::Value, A::Error> {
                check(MessageBody::deserialize(MapAccessDeserializer::new(map))?).map_err(A::Error::custom)
            }
        }

        deserializer.deserialize_map(Object)
    }
}

fn check(body: MessageBody<'_>) -> Result<Checked<'_>, String> {
    let (payload, written) = if is_base64("payload_encoding", body.payload_encoding.as_deref())? {
        let text: String = serde_json::from_str(body.payload.get())
            .map_err(|_| "payload: base64 needs a string".to_owned())?;
        (decode("payload", &text)?, None)
    } else {
        (Bytes::new(), Some(body.payload.get()))
    };
    let key = key_of(body.key.unwrap_or_default(), body.key_encoding.as_deref())?;
    let partition = body.partition.map(|partition| PartitionId(partition.into()));
    let headers = body.headers.map(|headers| headers.read()).transpose()?.unwrap_or_default();
    let after = body.deliver_after_ms.map(|ms| Duration::from_millis(ms.into()));
    let at = body.deliver_at_ms.and_then(|ms| i64::try_from(u64::from(ms)).ok());
    let deliver = deliver(after, at).ok_or("deliver_at_ms: not together with deliver_after_ms")?;
    let message = Message { key, payload, partition, deliver, headers, ..Message::default() };
    match body.tombstone {
        Some(true) if body.payload.get() == "null" => {
            Ok(Checked { message: Message { is_tombstone: true, ..message }, payload: None })
        }
        Some(true) => Err("payload: that of a tombstone is null".to_owned()),
        Some(false) | None => Ok(Checked { message, payload: written }),
    }
}

/// Decodes the fields `key` and `key_encoding`.
pub(super) fn key_of(key: String, encoding: Option<&str>) -> Result<Bytes, String> {
    if is_base64("key_encoding", encoding)? { decode("key", &key) } else { Ok(Bytes::from(key)) }
}

fn first_messages<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<FirstMessages<T>, D::Error> {
    struct Each<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for Each<T> {
        type Value = FirstMessages<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a sequence")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
            let mut first = Vec::new();
            while first.len() < MAX_BATCH_MESSAGES {
                let Some(message) = seq.next_element()? else {
                    return Ok(FirstMessages { count: first.len(), first });
                };
                first.push(message);
            }
            let mut count = first.len();
            while let Some(IgnoredAny) = seq.next_element()? {
                count += 1;
            }
            Ok(FirstMessages { first, count })
        }
    }

    deserializer.deserialize_seq(Each(PhantomData))
}

fn is_base64(name: &str, encoding: Option<&str>) -> Result<bool, String> {
    match encoding {
        None | Some("") => Ok(false),
        Some("base64") => Ok(true),
        Some(other) => Err(format!("{name}: \"{other}\" is not base64")),
    }
}

fn decode(name: &str, text: &str) -> Result<Bytes, String> {
    from_base64(text).map(Bytes::from).map_err(|error| format!("{name}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(raw: &str) -> Result<Message, String> {
        let body = Bytes::from(format!(r#"{{"messages":[{raw}]}}"#));
        let mut messages = parse_json(&body).map_err(|error| error.message)?.messages;
        Ok(messages.remove(0))
    }

    #[test]
    fn a_batch_is_as_large_as_it_may_be() {
        let batch = |count: usize| {
            Bytes::from(format!(r#"{{"messages":[{}]}}"#, vec![r#"{"payload":[1]}"#; count].join(",")))
        };
        let body = batch(MAX_BATCH_MESSAGES);
        let messages = parse_json(&body).unwrap().messages;
        assert_eq!(messages.len(), MAX_BATCH_MESSAGES);
        let error = parse_json(&batch(MAX_BATCH_MESSAGES + 1)).unwrap_err();
        assert_eq!(error.message, "messages: 1 to 1000, not 1001");
        assert_eq!(
            parse_json(&batch(0)).unwrap().messages,
            [],
            "that it is too small is the broker's to say"
        );
        for (body, name) in
            [("[[]]", "object"), (r#"{"messages":{}}"#, "messages"), (r#"{"message":[]}"#, "message")]
        {
            let error = parse_json(&Bytes::from(body)).unwrap_err();
            assert!(error.message.contains(name), "{body}: {}", error.message);
        }
    }

    #[test]
    fn messages_are_views_of_the_body_that_they_are_most_of_and_keep_no_other() {
        let is_view = |payload: &str| {
            let body = Bytes::from(format!(r#"{{"messages":[{{"payload":{payload}}}]}}"#));
            let messages = parse_json(&body).unwrap().messages;
            body.as_ptr_range().contains(&messages[0].payload.as_ptr())
        };
        assert!(is_view(&format!("\"{}\"", "x".repeat(100))));
        assert!(!is_view("1"));
        assert!(!is_view(&format!("1{}", " ".repeat(100))));
    }

    #[test]
    fn payloads_are_stored_as_they_were_written() {
        let payload = |raw: &str| message(raw).map(|message| message.payload);
        assert_eq!(payload(r#"{"payload":"a\u0041"}"#).unwrap(), r#""a\u0041""#);
        assert_eq!(payload(r#"{"payload":null}"#).unwrap(), "null");
        assert_eq!(payload(r#"{"payload":{ "a": 1.0 }}"#).unwrap(), r#"{ "a": 1.0 }"#);
        assert_eq!(payload(r#"{"payload":"/w==","payload_encoding":"base64"}"#).unwrap(), &b"\xff"[..]);
        let keyed = message(r#"{"payload":1,"key":"/w==","key_encoding":"base64","partition":2}"#).unwrap();
        assert_eq!((&keyed.key[..], keyed.partition), (&b"\xff"[..], Some(PartitionId(2))));
    }

    #[test]
    fn what_is_wrong_with_a_message_is_named() {
        for (raw, name) in [
            ("{}", "payload"),
            ("[1,null,null,null,null]", "object"),
            (r#"{"payload":1,"paylod":2}"#, "paylod"),
            (r#"{"payload":NaN}"#, "expected value"),
            (r#"{"payload":-Infinity}"#, "invalid number"),
            (r#"{"payload":1,"payload":2}"#, "duplicate field `payload`"),
            (r#"{"payload":1,"key":null,"key":"k"}"#, "duplicate field `key`"),
            (r#"{"payload":1,"payload_encoding":"hex"}"#, "payload_encoding"),
            (r#"{"payload":1,"payload_encoding":"base64"}"#, "string"),
            (r#"{"payload":"?","payload_encoding":"base64"}"#, "payload"),
            (r#"{"payload":1,"partition":-1}"#, "-1"),
        ] {
            let error = message(raw).unwrap_err();
            assert!(error.contains(name), "{raw}: {error}");
            let is_json = serde_json::from_str::<IgnoredAny>(raw).is_ok();
            assert_eq!(error.starts_with("message 0: "), is_json, "{raw}: {error}");
        }
    }
}
