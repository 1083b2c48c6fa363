//! Decodes requests with kafka-protocol, and counts and limits their fields.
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
pub(crate) const MAX_FIELDS: usize = 1_000_000;
/// A request with so many fields takes some milliseconds at most.
pub(crate) const QUICK_FIELDS: usize = 10_000;

struct Guarded<'a> {
    bytes: &'a mut Bytes,
    fields_left: usize,
}

/// Decodes a message from the start of `bytes`, and leaves the rest there.
pub(crate) fn decode<M: Decodable>(bytes: &mut Bytes, version: i16) -> Result<M, Closed> {
    decode_within(bytes, version, MAX_FIELDS).map(|(message, _)| message)
}

/// Like [`decode`], for a message with at most `most` fields. Also returns how many it has.
pub(crate) fn decode_within<M: Decodable>(
    bytes: &mut Bytes,
    version: i16,
    most: usize,
) -> Result<(M, usize), Closed> {
    let mut guarded = Guarded { bytes, fields_left: most };
    match M::decode(&mut guarded, version) {
        Ok(message) => Ok((message, most - guarded.fields_left)),
        Err(error) => {
            let limits = format!("{MAX_ELEMENTS} elements in an array or {most} fields");
            let error = error.to_string();
            Err(Closed::Because(format!(
                "a request is malformed, or has more than {limits}: {}",
                error.trim()
            )))
        }
    }
}

/// Counts the fields of an `M`, up to `most`. Keeps nothing of it.
pub(crate) fn count_fields<M: Decodable>(
    mut body: Bytes,
    version: i16,
    most: usize,
) -> Result<usize, Closed> {
    decode_within::<M>(&mut body, version, most).map(|(_, fields)| fields)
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

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, MetadataRequest};

    use super::*;

    /// Returns a count of 32 bits, and `bytes` zeros after it.
    fn array(count: usize, bytes: usize) -> Bytes {
        [&u32::try_from(count).unwrap().to_be_bytes()[..], &vec![0; bytes]].concat().into()
    }

    #[test]
    fn ka_04_a_count_reserves_no_memory_although_the_request_has_a_byte_for_each_element() {
        let mut request = array(8 << 20, 8 << 20);

        let used =
            allocation_counter::measure(|| assert!(decode::<CreateTopicsRequest>(&mut request, 2).is_err()));

        assert!(used.bytes_max < 1 << 20, "{used:?}");
    }

    #[test]
    fn ka_04_an_array_has_at_most_100_000_elements() {
        let names = |count| decode::<DeleteTopicsRequest>(&mut array(count, 2 * count + 4), 1);

        assert_eq!(names(MAX_ELEMENTS).unwrap().topic_names.len(), MAX_ELEMENTS);
        assert!(names(MAX_ELEMENTS + 1).is_err());
    }

    #[test]
    fn ka_04_a_request_has_at_most_a_million_fields() {
        // No topics, three flags, and then so many tagged fields: 2^18 or 2^19, with two numbers each.
        let tagged = |count: [u8; 3]| {
            let mut request = Bytes::from([&[1, 0, 0, 0][..], &count, &vec![0; 1 << 20]].concat());
            decode::<MetadataRequest>(&mut request, 9)
        };

        assert!(tagged([0x80, 0x80, 0x10]).is_ok());
        assert!(tagged([0x80, 0x80, 0x20]).is_err());
    }
}
