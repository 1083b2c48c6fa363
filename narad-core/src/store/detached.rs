//! Detached records: stored outside of a topic's partitions, but encoded with the topic's codec.
//!
//! The produce log stores the messages of encrypted topics this way, so that they never reach its files as plain text.
//!
//! | offset | size | field | |
//! | --- | --- | --- | --- |
//! | 0 | 1 | codec | as in the flags of a frame header |
//! | 1 | 4 | uncompressed length | u32, big-endian |
//! | 5 | rest | payload | as in a frame |
//!
//! A detached record has no frame header on purpose. It is stored inside a frame of another log, and recovery could
//! mistake an inner frame for a frame of that log.
//!
//! The codec sees a partition number that no topic has. So a detached record cannot be passed off as a frame of a
//! partition, or the other way round.

use bytes::Bytes;

use super::TopicSpec;
use crate::{
    Error, Result,
    format::{Batch, FrameHeader, HEADER_LEN, Offset, Record, RecordParts},
    identity::LogIdentity,
    plugin::FrameContext,
    segment::{DecodedFrame, EncodeError, Unreadable, encode_frame},
};

/// The bytes before the payload.
const PREFIX: usize = 5;

impl TopicSpec {
    /// Encodes a record with the topic's codec, to store it outside of the topic's partitions. The result says which
    /// codec it needs. It has no checksum.
    ///
    /// # Errors
    /// `Plugin` if the codec fails, and `RecordTooLarge`.
    pub fn encode_detached(&self, parts: RecordParts<'_>) -> Result<Vec<u8>> {
        let (mut record, mut out) = (Batch::with_room(1, parts.size()), Vec::new());
        record.push_parts(parts);
        record.check_size()?;
        let log = self.detached();
        let header = encode_frame(&*self.codec, &log, Offset::ZERO, 1, record.as_bytes(), &mut out);
        let FrameHeader { flags, uncompressed_len, .. } = header.map_err(|error| match error {
            EncodeError::Failed(error) => error,
            EncodeError::TooLarge => Error::RecordTooLarge {
                bytes: record.size() as u64,
                limit: u64::from(crate::format::MAX_FRAME_BYTES),
            },
        })?;
        let [a, b, c, d] = uncompressed_len.to_be_bytes();
        out.splice(..HEADER_LEN, [flags, a, b, c, d]);
        Ok(out)
    }

    /// Decodes what [`encode_detached`](Self::encode_detached) returned for this topic, even if the topic has another
    /// codec by now. The record gets this offset.
    ///
    /// # Errors
    /// `Lacking` and `UnknownCodec` if the record may be intact, but a key or a codec is missing. `InvalidArgument` if
    /// the bytes are damaged or belong elsewhere.
    pub fn decode_detached(&self, offset: Offset, stored: &Bytes) -> Result<Record> {
        let invalid = |reason: &str| Error::InvalidArgument { name: "stored", reason: reason.to_owned() };
        let (&[flags, a, b, c, d], payload) =
            stored.split_first_chunk::<PREFIX>().ok_or_else(|| invalid("too short"))?;
        let header = FrameHeader {
            flags,
            count: 1,
            base: Offset::ZERO,
            uncompressed_len: u32::from_be_bytes([a, b, c, d]),
            stored_len: u32::try_from(payload.len()).map_err(|_| invalid("too long"))?,
            crc: 0,
        };
        // Checks the lengths.
        FrameHeader::decode(&header.encode()).map_err(|error| invalid(&error.to_string()))?;
        let with_own;
        let codecs = if self.readable.get(self.codec.number()).is_some() {
            &self.readable
        } else {
            let mut codecs = self.readable.clone();
            codecs.insert(self.codec.clone())?;
            with_own = codecs;
            &with_own
        };
        let payload = stored.slice_ref(payload);
        let record =
            DecodedFrame::decode_checked(&header, payload, stored.len(), None, codecs, &self.detached())
                .and_then(|frame| frame.record(Offset::ZERO));
        match record {
            Ok(record) => Ok(Record { offset, ..record }),
            Err(Unreadable::Lost(reason) | Unreadable::Corrupt(reason)) => Err(invalid(reason)),
            Err(Unreadable::Removed(_)) => Err(invalid("it is a gap")),
            Err(Unreadable::UnknownCodec(number)) => Err(Error::UnknownCodec { offset, number }),
            Err(Unreadable::MissingResource(codec, source)) => Err(Error::Lacking { offset, codec, source }),
        }
    }

    /// Returns the log identity that the codec sees for a detached record.
    fn detached(&self) -> LogIdentity {
        LogIdentity::partition(self.name.clone(), self.incarnation, FrameContext::DETACHED)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{format::Headers, identity::Incarnation, testkit::Verbatim};

    fn orders() -> TopicSpec {
        TopicSpec::new("orders", Incarnation::new(7), 3, Arc::new(Verbatim))
    }

    #[test]
    fn the_bytes_are_as_documented_and_read_back() {
        let stored = orders().encode_detached(RecordParts::new(b"k", b"pay")).unwrap();

        let record = Batch::of(b"k", b"pay");
        assert_eq!(stored, [&[0, 0, 0, 0, 18], record.as_bytes()].concat());
        let read = orders().decode_detached(Offset::from(9u32), &stored.into()).unwrap();
        assert_eq!((read.offset.get(), &*read.key, &*read.payload), (9, &b"k"[..], &b"pay"[..]));
    }

    #[test]
    fn ms_02_a_detached_record_keeps_all_parts() {
        let headers = Headers::new([("language", Some(&b"en"[..])), ("draft", None)]).unwrap();
        let parts = RecordParts { key: None, payload: None, created_at_ms: Some(5), headers: headers.view() };

        let stored = orders().encode_detached(parts).unwrap();

        let read = orders().decode_detached(Offset::ZERO, &stored.into()).unwrap();
        assert_eq!(read.parts(), parts);
    }

    #[test]
    fn damaged_bytes_and_missing_codecs_are_told_apart() {
        let stored = orders().encode_detached(RecordParts::new(b"k", b"pay")).unwrap();
        let decode = |bytes: Vec<u8>| orders().decode_detached(Offset::ZERO, &bytes.into()).unwrap_err();

        for len in 0..stored.len() {
            let error = decode(stored[..len].to_vec());
            assert!(matches!(error, Error::InvalidArgument { .. }), "{len} bytes: {error}");
        }
        let mut other_codec = stored.clone();
        other_codec[0] = 5;
        assert!(matches!(decode(other_codec), Error::UnknownCodec { .. }));
    }
}
