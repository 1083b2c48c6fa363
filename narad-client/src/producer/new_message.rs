//! A message to send, and its form in the body of a batch.

use std::{
    borrow::Cow,
    io::Write,
    time::{Duration, SystemTime},
};

use base64::{prelude::BASE64_STANDARD, write::EncoderWriter};
use serde::{Serialize, de::IgnoredAny};

use crate::{
    Error, ErrorKind,
    start::unix_ms,
    trace::{self, TRACEPARENT, TRACESTATE},
};

/// The largest payload that a broker accepts.
const MAX_PAYLOAD: usize = 1 << 20;

/// A message to send. It borrows its parts, and [`Producer::send`](crate::Producer::send) copies them.
#[derive(Debug, Clone)]
#[must_use]
pub struct NewMessage<'a> {
    payload: Cow<'a, [u8]>,
    pub(super) key: &'a [u8],
    pub(super) partition: Option<u32>,
    headers: Vec<(&'a str, Cow<'a, [u8]>)>,
    deliver: Option<Deliver>,
    is_tombstone: bool,
}

#[derive(Debug, Clone, Copy)]
enum Deliver {
    After(Duration),
    At(SystemTime),
}

impl<'a> NewMessage<'a> {
    /// Creates a message with any bytes as its payload: 1 byte to 1 MiB.
    pub fn new(payload: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        Self::of(payload.as_ref().into())
    }

    /// Creates a message with `value` as JSON.
    ///
    /// # Errors
    /// `Invalid` if JSON cannot hold the value.
    pub fn json(value: &(impl Serialize + ?Sized)) -> Result<Self, Error> {
        let payload = serde_json::to_vec(value)
            .map_err(|error| Error::new(ErrorKind::Invalid, format!("payload: {error}")))?;
        Ok(Self::of(payload.into()))
    }

    /// Creates a tombstone, which deletes `key` from a compacted topic.
    pub fn tombstone(key: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        Self { key: key.as_ref(), is_tombstone: true, ..Self::of(Cow::default()) }
    }

    fn of(payload: Cow<'a, [u8]>) -> Self {
        Self { payload, key: &[], partition: None, headers: Vec::new(), deliver: None, is_tombstone: false }
    }

    /// Sets the key, at most 64 KiB. Messages of one key go to one partition, in the order in which they are sent.
    pub fn key(self, key: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        Self { key: key.as_ref(), ..self }
    }

    /// Names the partition, whatever the key is. Messages that name the same partition keep their order.
    pub fn partition(self, partition: u32) -> Self {
        Self { partition: Some(partition), ..self }
    }

    /// Adds a header. A message has up to 64, with 16 KiB in all. Names that begin with `narad-` belong to the broker.
    pub fn header(mut self, name: &'a str, value: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        self.headers.push((name, value.as_ref().into()));
        self
    }

    /// Lets consumers get the message this long after the broker has accepted it.
    pub fn delay(self, delay: Duration) -> Self {
        Self { deliver: Some(Deliver::After(delay)), ..self }
    }

    /// Lets consumers get the message at this time of the broker's clock.
    pub fn deliver_at(self, time: SystemTime) -> Self {
        Self { deliver: Some(Deliver::At(time)), ..self }
    }

    /// Adds the caller's trace context, and checks what a batch cannot hold. The broker checks the rest.
    pub(super) fn prepare(mut self) -> Result<Prepared<'a>, Error> {
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + value.len() + 1).sum();
        for (part, bytes) in [("payload", self.payload.len()), ("key", self.key.len()), ("headers", headers)]
        {
            if bytes > MAX_PAYLOAD {
                let reason = format!("{part}: {bytes} bytes; a message has at most {MAX_PAYLOAD}");
                return Err(Error::new(ErrorKind::Invalid, reason));
            }
        }
        if !self.headers.iter().any(|(name, _)| *name == TRACEPARENT)
            && let Some(trace) = trace::current()
        {
            self.headers.push((TRACEPARENT, trace.parent.into_bytes().into()));
            if !trace.state.is_empty() {
                self.headers.push((TRACESTATE, trace.state.into_bytes().into()));
            }
        }
        Ok(Prepared { is_json: is_bare_json(&self.payload), message: self })
    }
}

impl<'a, T: AsRef<[u8]> + ?Sized> From<&'a T> for NewMessage<'a> {
    fn from(payload: &'a T) -> Self {
        Self::new(payload)
    }
}

/// Returns true if `payload` is one JSON value without white space around it. A batch keeps such a payload as it is.
fn is_bare_json(payload: &[u8]) -> bool {
    payload.trim_ascii().len() == payload.len()
        && str::from_utf8(payload).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok())
}

/// A message that can go into a batch.
pub(super) struct Prepared<'a> {
    pub(super) message: NewMessage<'a>,
    is_json: bool,
}

impl Prepared<'_> {
    /// Appends the message to `body` as a JSON object.
    pub(super) fn write(&self, body: &mut Vec<u8>) {
        let NewMessage { payload, key, partition, headers, deliver, is_tombstone } = &self.message;
        body.extend_from_slice(br#"{"payload":"#);
        if *is_tombstone {
            body.extend_from_slice(br#"null,"tombstone":true"#);
        } else if self.is_json {
            body.extend_from_slice(payload);
        } else {
            write_base64(payload, body);
            body.extend_from_slice(br#","payload_encoding":"base64""#);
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
            Some(Deliver::After(delay)) => _ = write!(body, r#","deliver_after_ms":{}"#, delay.as_millis()),
            Some(Deliver::At(time)) => _ = write!(body, r#","deliver_at_ms":{}"#, unix_ms(*time)),
            None => {}
        }
        if !headers.is_empty() {
            write_headers(headers, body);
        }
        body.push(b'}');
    }
}

/// The broker takes a name that comes twice in the object as two headers.
fn write_headers(headers: &[(&str, Cow<'_, [u8]>)], body: &mut Vec<u8>) {
    body.extend_from_slice(br#","headers":"#);
    for (index, (name, value)) in headers.iter().enumerate() {
        body.push(if index == 0 { b'{' } else { b',' });
        write_string(name, body);
        body.push(b':');
        if let Ok(value) = str::from_utf8(value) {
            write_string(value, body);
        } else {
            body.extend_from_slice(br#"{"base64":"#);
            write_base64(value, body);
            body.push(b'}');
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
