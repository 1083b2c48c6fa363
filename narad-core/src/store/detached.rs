//! Reads the encrypted messages of the produce logs that earlier releases have left.

use bytes::Bytes;

use super::TopicSpec;
use crate::{
    Error, Result,
    format::{Offset, Record},
    identity::PartitionId,
    log::detached::decode_detached,
    segment::Unreadable,
};

impl TopicSpec {
    /// Decodes a record that was stored outside of the topic's partitions, with one of its codecs. It gets this offset.
    ///
    /// # Errors
    /// `Lacking` and `UnknownCodec` if the record may be intact, but a key or a codec is missing. `InvalidArgument` if
    /// the bytes are damaged or belong elsewhere.
    pub fn decode_detached(&self, offset: Offset, stored: &Bytes) -> Result<Record> {
        let invalid = |reason: &str| Error::InvalidArgument { name: "stored", reason: reason.to_owned() };
        let mut codecs = self.readable.clone();
        codecs.insert(self.codec.clone())?;
        let log = self.for_codecs(PartitionId(0));
        match decode_detached(&codecs, &log, 1, stored).and_then(|frame| frame.record(Offset::ZERO)) {
            Ok(record) => Ok(Record { offset, ..record }),
            Err(Unreadable::Lost(reason) | Unreadable::Corrupt(reason)) => Err(invalid(reason)),
            Err(Unreadable::Removed(_)) => Err(invalid("it is a gap")),
            Err(Unreadable::UnknownCodec(number)) => Err(Error::UnknownCodec { offset, number }),
            Err(Unreadable::MissingResource(codec, source)) => Err(Error::Lacking { offset, codec, source }),
        }
    }
}
