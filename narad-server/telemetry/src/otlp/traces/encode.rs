//! Writes the protobuf of OTLP. The fields of a message may come in any order, so a span can grow while it runs.

use std::fmt;

use hyper::body::Bytes;
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message as _;

use crate::otlp::requests::MAX_BYTES;

/// The field numbers of `Span`, in OTLP's `trace.proto`.
pub(super) mod span {
    pub(in super::super) const TRACE_ID: u8 = 1;
    pub(in super::super) const SPAN_ID: u8 = 2;
    pub(in super::super) const TRACE_STATE: u8 = 3;
    pub(in super::super) const PARENT_ID: u8 = 4;
    pub(in super::super) const NAME: u8 = 5;
    pub(in super::super) const KIND: u8 = 6;
    pub(in super::super) const START: u8 = 7;
    pub(in super::super) const END: u8 = 8;
    pub(in super::super) const ATTRIBUTE: u8 = 9;
    pub(in super::super) const EVENT: u8 = 11;
    pub(in super::super) const DROPPED_EVENTS: u8 = 12;
    pub(in super::super) const LINK: u8 = 13;
    pub(in super::super) const DROPPED_LINKS: u8 = 14;
    pub(in super::super) const STATUS: u8 = 15;
    pub(in super::super) const FLAGS: u8 = 16;
}

/// The value of an attribute.
#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Text(&'a str),
    Formatted(&'a dyn fmt::Debug),
    Bool(bool),
    Int(i64),
    Float(f64),
}

/// A message that is being written. Each method appends one field.
#[derive(Debug, Default)]
pub(in crate::otlp) struct Encoded(pub(super) Vec<u8>);

impl Encoded {
    pub(super) fn number(&mut self, field: u8, value: u64) {
        self.key(field, 0);
        self.varint(value);
    }

    pub(super) fn fixed64(&mut self, field: u8, value: u64) {
        self.key(field, 1);
        self.0.extend_from_slice(&value.to_le_bytes());
    }

    pub(super) fn fixed32(&mut self, field: u8, value: u32) {
        self.key(field, 5);
        self.0.extend_from_slice(&value.to_le_bytes());
    }

    pub(super) fn bytes(&mut self, field: u8, value: &[u8]) {
        self.key(field, 2);
        self.varint(value.len() as u64);
        self.0.extend_from_slice(value);
    }

    pub(super) fn formatted(&mut self, field: u8, value: &dyn fmt::Debug) {
        // A value that fails to format keeps what it has written.
        self.nested(field, |text| _ = fmt::write(text, format_args!("{value:?}")));
    }

    /// Appends the message or the text that `write` appends.
    pub(super) fn nested(&mut self, field: u8, write: impl FnOnce(&mut Self)) {
        self.key(field, 2);
        // Nearly all lengths fit in one byte.
        let at = self.0.len();
        self.0.push(0);
        write(self);
        let len = self.0.len() - at - 1;
        match (u8::try_from(len), self.0.get_mut(at)) {
            (Ok(short @ ..0x80), Some(byte)) => *byte = short,
            _ => {
                let mut long = Self::default();
                long.varint(len as u64);
                self.0.splice(at..=at, long.0);
            }
        }
    }

    /// Appends a `KeyValue`.
    pub(super) fn attribute(&mut self, field: u8, name: &str, value: Value<'_>) {
        self.nested(field, |pair| {
            pair.bytes(1, name.as_bytes());
            pair.nested(2, |any| match value {
                Value::Text(text) => any.bytes(1, text.as_bytes()),
                Value::Formatted(value) => any.formatted(1, value),
                Value::Bool(value) => any.number(2, value.into()),
                Value::Int(value) => any.number(3, value.cast_unsigned()),
                Value::Float(value) => any.fixed64(4, value.to_bits()),
            });
        });
    }

    fn key(&mut self, field: u8, wire_type: u64) {
        self.varint(u64::from(field) << 3 | wire_type);
    }

    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }
}

impl fmt::Write for Encoded {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.extend_from_slice(text.as_bytes());
        Ok(())
    }
}

/// Puts spans into requests. Only a request with a single span can exceed the limit of collectors.
pub(in crate::otlp) fn requests(spans: &[Encoded], resource: &Resource) -> Vec<Bytes> {
    /// More than the bytes around a span, or around all spans.
    const FRAME: usize = 32;
    let resource = resource.encode_to_vec();
    let mut requests = Vec::new();
    let mut rest = spans;
    while !rest.is_empty() {
        let mut bytes = resource.len() + FRAME;
        let fitting = rest.iter().take_while(|span| {
            bytes += span.0.len() + FRAME;
            bytes <= MAX_BYTES
        });
        let (part, later) = rest.split_at(fitting.count().max(1));
        let mut request = Encoded(Vec::with_capacity(bytes));
        request.nested(1, |of_resource| {
            of_resource.bytes(1, &resource);
            of_resource.nested(2, |of_scope| {
                of_scope.nested(1, |scope| scope.bytes(1, b"narad"));
                part.iter().for_each(|span| of_scope.bytes(2, &span.0));
            });
        });
        requests.push(request.0.into());
        rest = later;
    }
    requests
}
