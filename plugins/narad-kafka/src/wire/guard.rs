//! Decodes requests with kafka-protocol, and limits the memory that they take.
//!
//! That crate reserves a whole element for each one that an array claims, if as many bytes remain. An element can be a
//! hundred times as large as its bytes. So the decoder sees only a window of the request, and only so many fields.

use std::ops::Range;

use bytes::{Buf, Bytes};
use kafka_protocol::protocol::{
    Decodable,
    buf::{ByteBuf, NotEnoughBytesError},
};

use super::Closed;

/// The most elements of an array.
const MAX_ELEMENTS: usize = 100_000;
/// The most numbers, strings and lengths in a request. A fetch has about seven for each partition.
const MAX_FIELDS: usize = 1_000_000;

struct Guarded<'a> {
    bytes: &'a mut Bytes,
    fields_left: usize,
}

/// Decodes a message from the start of `bytes`, and leaves the rest there.
pub(crate) fn decode<M: Decodable>(bytes: &mut Bytes, version: i16) -> Result<M, Closed> {
    M::decode(&mut Guarded { bytes, fields_left: MAX_FIELDS }, version).map_err(|error| {
        let limits = format!("{MAX_ELEMENTS} elements in an array or {MAX_FIELDS} fields");
        Closed::Because(format!(
            "a request is malformed, or has more than {limits}: {}",
            error.to_string().trim()
        ))
    })
}

impl Buf for Guarded<'_> {
    fn remaining(&self) -> usize {
        if self.fields_left == 0 { 0 } else { self.bytes.len().min(MAX_ELEMENTS) }
    }

    fn chunk(&self) -> &[u8] {
        self.bytes.get(..self.remaining()).unwrap_or_default()
    }

    fn advance(&mut self, count: usize) {
        self.fields_left = self.fields_left.saturating_sub(1);
        self.bytes.advance(count);
    }
}

/// Strings and records share the request's buffer, so they may be larger than the window.
impl ByteBuf for Guarded<'_> {
    fn peek_bytes(&mut self, range: Range<usize>) -> Bytes {
        self.bytes.peek_bytes(range)
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        self.bytes.get_bytes(size)
    }

    fn try_get_bytes(&mut self, size: usize) -> Result<Bytes, NotEnoughBytesError> {
        self.bytes.try_get_bytes(size)
    }
}
