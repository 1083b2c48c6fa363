//! Encodes and decodes the entries of the shared log. Each entry is one object in the bucket.
//!
//! The object has a header of 28 bytes, then the payload. Integers are big-endian.
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 4 | `NLOG` |
//! | 4 | 3 | version 1 |
//! | 7 | 1 | kind: 0 for an entry, 1 for a mark |
//! | 8 | 16 | session and slot of the first entry that is still needed |
//! | 24 | 4 | CRC-32C over bytes 0 to 23 and the payload |
//!
//! A mark has no payload. It only records the first entry that is still needed, so that older ones can be deleted.

use bytes::{Bytes, BytesMut};
use prost::Message;

use crate::Position;

const START: &[u8; 7] = b"NLOG\0\0\x01";
const FIELDS: usize = 24;
const HEADER: usize = FIELDS + 4;

/// An entry of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its position.
    pub at: Position,
    /// Its bytes, as they were appended.
    pub payload: Bytes,
}

/// Returns the content of an entry with `payload`, or of a mark without one. Entries before `needed` are not needed any
/// more.
pub(crate) fn encode(needed: Position, payload: Option<&[u8]>) -> Bytes {
    let (is_mark, payload) = (payload.is_none(), payload.unwrap_or_default());
    encode_with(needed, is_mark, payload.len(), |body| body.extend_from_slice(payload))
}

/// Like [`encode`], with `message` as the payload. This saves a copy of it.
pub(crate) fn encode_message(needed: Position, message: &impl Message) -> Bytes {
    // Encoding fails only if the buffer is full, and `BytesMut` grows.
    encode_with(needed, false, message.encoded_len(), |body| _ = message.encode(body))
}

fn encode_with(
    needed: Position,
    is_mark: bool,
    len: usize,
    put_payload: impl FnOnce(&mut BytesMut),
) -> Bytes {
    let mut body = BytesMut::with_capacity(HEADER + len);
    body.extend_from_slice(START);
    body.extend_from_slice(&[u8::from(is_mark)]);
    body.extend_from_slice(&needed.session.to_be_bytes());
    body.extend_from_slice(&needed.slot.to_be_bytes());
    body.resize(HEADER, 0);
    put_payload(&mut body);
    let (header, payload) = body.split_at_mut(HEADER);
    let (fields, crc) = header.split_at_mut(FIELDS);
    crc.copy_from_slice(&checksum(fields, payload).to_be_bytes());
    body.freeze()
}

/// Returns the first entry that is still needed, and the payload, which a mark does not have.
pub(crate) fn decode(body: &Bytes) -> Result<(Position, Option<Bytes>), &'static str> {
    let (is_mark, rest) = match body.strip_prefix(START).and_then(<[u8]>::split_first) {
        Some((kind @ (0 | 1), rest)) => (*kind == 1, rest),
        _ => return Err("is of another format"),
    };
    let (session, rest) = rest.split_first_chunk().ok_or("is cut short")?;
    let (slot, rest) = rest.split_first_chunk().ok_or("is cut short")?;
    let (crc, payload) = rest.split_first_chunk().ok_or("is cut short")?;
    if u32::from_be_bytes(*crc) != checksum(body.get(..FIELDS).unwrap_or_default(), payload) {
        return Err("has a wrong checksum");
    }
    let needed = Position { session: u64::from_be_bytes(*session), slot: u64::from_be_bytes(*slot) };
    Ok((needed, (!is_mark).then(|| body.slice_ref(payload))))
}

fn checksum(fields: &[u8], payload: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(fields), payload)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_comes_back() {
        let needed = Position { session: 3, slot: 9 };
        assert_eq!(
            decode(&encode(needed, Some(b"payload"))),
            Ok((needed, Some(Bytes::from_static(b"payload"))))
        );
        assert_eq!(decode(&encode(needed, Some(b""))), Ok((needed, Some(Bytes::new()))));
        assert_eq!(decode(&encode(needed, None)), Ok((needed, None)));
    }

    #[test]
    fn each_damaged_byte_is_noticed() {
        let body = encode(Position::default(), Some(b"payload"));
        for at in 0..body.len() {
            let mut damaged = body.to_vec();
            damaged[at] ^= 1;
            assert!(decode(&damaged.into()).is_err(), "byte {at}");
            assert!(decode(&body.slice(..at)).is_err(), "the first {at} bytes");
        }
    }
}
