//! A message to send, and its form in the body of a batch.

use std::{
    borrow::Cow,
    time::{Duration, SystemTime},
};

use serde::Serialize;

use crate::{
    Error, ErrorKind,
    internal::batch::{Content, Deliver},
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
        Self { deliver: Some(Deliver::AfterMs(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX))), ..self }
    }

    /// Lets consumers get the message at this time of the broker's clock.
    pub fn deliver_at(self, time: SystemTime) -> Self {
        Self { deliver: Some(Deliver::AtUnixMs(unix_ms(time))), ..self }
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
        Ok(Prepared { message: self })
    }
}

impl<'a, T: AsRef<[u8]> + ?Sized> From<&'a T> for NewMessage<'a> {
    fn from(payload: &'a T) -> Self {
        Self::new(payload)
    }
}

/// A message that can go into a batch.
pub(super) struct Prepared<'a> {
    pub(super) message: NewMessage<'a>,
}

impl Prepared<'_> {
    /// Appends the message to the body of a batch.
    pub(super) fn write(&self, body: &mut Vec<u8>) {
        let NewMessage { payload, key, partition, headers, deliver, is_tombstone } = &self.message;
        let headers = headers.iter().map(|(name, value)| (*name, Some(&**value))).collect();
        let payload = (!is_tombstone).then_some(&**payload);
        Content { key, headers, partition: *partition, deliver: *deliver, payload }.write(body);
    }
}
