//! The records of the produce log. The key field holds the message's destination, then its own key.
//!
//! The record's payload, headers and create time are those of the message. If the topic encrypts, the payload field
//! holds the whole message as a detached record of the topic (`narad-core/src/store/detached.rs`), and the key field
//! ends with the destination.
//!
//! | offset | size | field | |
//! | --- | --- | --- | --- |
//! | 0 | 1 | version | 1; 2 when the producer named the partition; 3 and 4 are the same for an encrypted message; 5 and 6 for a null key |
//! | 1 | 16 | incarnation | the topic's id: 16 lower-case hexadecimal digits |
//! | 17 | 4 | partition | u32, big-endian |
//! | 21 | 2 | topic length | u16, big-endian, ≥ 1 |
//! | 23 | n | topic | UTF-8 |
//! | 23 + n | rest | key | the message's key, empty when there is none |
//!
//! The CRC of the frame protects these bytes.

use std::{panic::resume_unwind, sync::Arc};

use bytes::Bytes;
use narad_core::{
    Error,
    format::{Batch, RecordParts},
    identity::{Incarnation, PartitionId},
    internal::{
        metrics::{Metrics, PluginCalls},
        trace::Scope,
    },
    runtime::Runtime,
};
use smallvec::SmallVec;

use crate::Staged;

/// The key field of a produce log record. It needs no allocation unless the topic's name or the key is long.
type KeyField = SmallVec<[u8; 128]>;

/// The broker chose the partition, and may choose another one later.
const MOVABLE: u8 = 1;
/// The producer chose the partition: the message waits for it.
const PINNED: u8 = 2;
/// Like `MOVABLE`, for an encrypted message.
const ENCRYPTED_MOVABLE: u8 = 3;
/// Like `PINNED`, for an encrypted message.
const ENCRYPTED_PINNED: u8 = 4;
/// Like `MOVABLE`, for a message whose key is null.
const NULL_KEY_MOVABLE: u8 = 5;
/// Like `PINNED`, for a message whose key is null.
const NULL_KEY_PINNED: u8 = 6;
const INCARNATION_LEN: usize = 16;
/// Bytes before the topic's name.
const FIXED_LEN: usize = 1 + INCARNATION_LEN + 4 + 2;
/// Encrypting so many bytes is faster than handing them to another thread. `aead` does not compress them.
const SMALL: usize = 2 << 10;

/// A partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Route {
    pub(crate) topic: Arc<str>,
    pub(crate) id: Incarnation,
    pub(crate) partition: PartitionId,
}

impl Route {
    pub(crate) fn of(message: &Staged) -> Self {
        Self { topic: Arc::clone(&message.topic), id: message.id, partition: message.partition }
    }
}

/// The decoded key field of a produce log record.
#[derive(Debug)]
pub(crate) struct Address {
    pub(crate) route: Route,
    /// True if the producer chose the partition.
    pub(crate) pinned: bool,
    /// True if the payload field is encrypted and contains the key.
    pub(crate) encrypted: bool,
    /// The message's own key; empty if the message is encrypted.
    pub(crate) key: Bytes,
    /// True if the message's own key is null. False if the message is encrypted.
    pub(crate) null_key: bool,
}

/// Returns the messages, and the batch of their records. `bytes` is the sum of their [`stored_len`].
pub(crate) async fn records_of(
    messages: Vec<Staged>,
    bytes: usize,
    runtime: &Runtime,
) -> Result<(Vec<Staged>, Batch), Error> {
    let encrypts = messages.iter().any(|message| message.encrypt_for.is_some());
    let work = move |runtime: &Runtime| {
        encode_all(&messages, bytes, runtime.metrics()).map(|batch| (messages, batch))
    };
    if !encrypts || bytes <= SMALL {
        return work(runtime);
    }
    let runtime = runtime.clone();
    off_thread(move || work(&runtime)).await
}

fn encode_all(messages: &[Staged], bytes: usize, metrics: &Metrics) -> Result<Batch, Error> {
    let mut batch = Batch::with_room(messages.len(), bytes);
    let mut field = KeyField::new();
    // Looking the counters up takes a lock that all producers share.
    let mut calls: Option<Arc<PluginCalls>> = None;
    for message in messages {
        encode(message, &mut field).ok_or_else(|| {
            let reason = format!("{} bytes do not fit the produce log", message.topic.len());
            Error::InvalidArgument { name: "topic", reason }
        })?;
        match &message.encrypt_for {
            None => batch.push_parts(RecordParts { key: Some(&field), ..message.parts() }),
            Some(topic) => {
                let codec = topic.codec.name();
                calls.take_if(|calls| *calls.plugin != *codec);
                let calls = calls.get_or_insert_with(|| metrics.calls("codec", codec, "encode"));
                batch.push(&field, &calls.time_fallible(|| topic.encode_detached(message.parts()))?);
            }
        }
    }
    Ok(batch)
}

/// Runs a codec on a thread where it holds up no other task. A panic continues in the caller.
pub(crate) async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let scope = Scope::current();
    match tokio::task::spawn_blocking(move || scope.call(work))
        .await
        .map_err(tokio::task::JoinError::try_into_panic)
    {
        Ok(done) => done,
        Err(Ok(panic)) => resume_unwind(panic),
        // The tokio runtime shuts down, and drops this task too.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// Returns the size in bytes of the key, payload and headers of the message's produce log record, before encryption.
pub(crate) fn stored_len(message: &Staged) -> usize {
    FIXED_LEN + message.topic.len() + message.parts().size()
}

/// Returns the digits that `Display` writes, without its cost for each message.
fn hexadecimal(id: Incarnation) -> [u8; INCARNATION_LEN] {
    std::array::from_fn(|place| match (id.get() >> (60 - 4 * place)) as u8 & 0xf {
        digit @ 0..10 => b'0' + digit,
        digit => b'a' + digit - 10,
    })
}

/// Writes the key field of the message's produce log record into `out`, which is cleared first. Returns `None` if the
/// topic's name does not fit.
fn encode(message: &Staged, out: &mut KeyField) -> Option<()> {
    let topic_len = u16::try_from(message.topic.len()).ok().filter(|&len| len > 0)?;
    out.clear();
    out.reserve(FIXED_LEN + message.topic.len() + message.key.len());
    out.push(match (&message.encrypt_for, message.null_key, message.pinned) {
        (None, false, false) => MOVABLE,
        (None, false, true) => PINNED,
        (Some(_), _, false) => ENCRYPTED_MOVABLE,
        (Some(_), _, true) => ENCRYPTED_PINNED,
        (None, true, false) => NULL_KEY_MOVABLE,
        (None, true, true) => NULL_KEY_PINNED,
    });
    out.extend_from_slice(&hexadecimal(message.id));
    out.extend_from_slice(&message.partition.0.to_be_bytes());
    out.extend_from_slice(&topic_len.to_be_bytes());
    out.extend_from_slice(message.topic.as_bytes());
    if message.encrypt_for.is_none() {
        out.extend_from_slice(&message.key);
    }
    Some(())
}

/// Decodes the key field of a produce log record. Returns `None` if this version did not write it.
pub(crate) fn decode(field: &Bytes) -> Option<Address> {
    let (&version, rest) = field.split_first()?;
    let (encrypted, null_key, pinned) = match version {
        MOVABLE => (false, false, false),
        PINNED => (false, false, true),
        ENCRYPTED_MOVABLE => (true, false, false),
        ENCRYPTED_PINNED => (true, false, true),
        NULL_KEY_MOVABLE => (false, true, false),
        NULL_KEY_PINNED => (false, true, true),
        _ => return None,
    };
    let (incarnation, rest) = rest.split_first_chunk::<INCARNATION_LEN>()?;
    let (partition, rest) = rest.split_first_chunk()?;
    let (topic_len, rest) = rest.split_first_chunk()?;
    let (topic, key) = rest.split_at_checked(u16::from_be_bytes(*topic_len).into())?;
    let route = Route {
        topic: std::str::from_utf8(topic).ok().filter(|topic| !topic.is_empty())?.into(),
        id: std::str::from_utf8(incarnation).ok()?.parse().ok()?,
        partition: PartitionId(u32::from_be_bytes(*partition)),
    };
    Some(Address { route, pinned, encrypted, key: field.slice_ref(key), null_key })
}

#[cfg(test)]
mod tests {
    use narad_core::{format::Headers, store::TopicSpec};

    use super::*;

    fn message(topic: &str, key: &'static [u8]) -> Staged {
        Staged {
            topic: topic.into(),
            id: Incarnation::new(0xAB),
            partition: PartitionId(7),
            pinned: false,
            encrypt_for: None,
            key: Bytes::from_static(key),
            payload: Bytes::from_static(b"payload"),
            headers: Headers::default(),
            created_at_ms: None,
            null_key: false,
            null_payload: false,
        }
    }

    fn field_of(message: &Staged) -> Option<Vec<u8>> {
        let mut field = KeyField::from_slice(b"the field before");
        encode(message, &mut field).map(|()| field.to_vec())
    }

    #[test]
    fn the_header_is_as_documented_and_reads_back() {
        let field = field_of(&message("orders", b"k1")).unwrap();
        assert_eq!(field, b"\x0100000000000000ab\0\0\0\x07\0\x06ordersk1");
        assert_eq!(stored_len(&message("orders", b"k1")), field.len() + 7);
        let address = decode(&Bytes::from(field)).unwrap();
        let Address { route, pinned, key, .. } = &address;
        assert_eq!(
            (&*route.topic, route.id, route.partition),
            ("orders", Incarnation::new(0xAB), PartitionId(7))
        );
        assert_eq!((*pinned, &**key), (false, &b"k1"[..]));
        let field = field_of(&Staged { pinned: true, ..message("orders", b"k1") }).unwrap();
        assert_eq!(field[0], 2);
        assert!(decode(&Bytes::from(field)).unwrap().pinned);
    }

    #[test]
    fn a_null_key_is_told_from_an_empty_one() {
        for (pinned, version) in [(false, 5), (true, 6)] {
            let field = field_of(&Staged { pinned, null_key: true, ..message("orders", b"") }).unwrap();

            assert_eq!(field[0], version);
            let address = decode(&Bytes::from(field)).unwrap();
            assert_eq!((address.pinned, address.null_key, address.key.len()), (pinned, true, 0));
        }
    }

    #[test]
    fn the_key_of_an_encrypted_message_is_not_in_the_header() {
        let topic = TopicSpec::new("orders", Incarnation::new(0xAB), 8, Arc::new(narad_codecs::None));
        let encrypt_for = Some(Arc::new(topic));
        for (pinned, version) in [(false, 3), (true, 4)] {
            let encrypt_for = encrypt_for.clone();

            let field = field_of(&Staged { pinned, encrypt_for, ..message("orders", b"k1") }).unwrap();

            assert_eq!(field, [&[version], &b"00000000000000ab\0\0\0\x07\0\x06orders"[..]].concat());
            let address = decode(&Bytes::from(field)).unwrap();
            assert_eq!((address.pinned, address.encrypted, address.key.len()), (pinned, true, 0));
        }
    }

    #[test]
    fn every_proper_prefix_and_other_versions_are_refused() {
        let mut field = field_of(&message("orders", b"")).unwrap();
        for len in 0..field.len() {
            assert!(decode(&Bytes::copy_from_slice(&field[..len])).is_none(), "{len} bytes");
        }
        assert!(decode(&Bytes::from(field.clone())).is_some_and(|address| address.key.is_empty()));
        for (at, byte) in [(1, b'x'), (FIXED_LEN, 0xFF)] {
            let mut field = field.clone();
            field[at] = byte;
            assert!(decode(&Bytes::from(field)).is_none(), "neither an incarnation nor a name");
        }
        for version in [0, 7] {
            field[0] = version;
            assert!(decode(&Bytes::from(field.clone())).is_none());
        }
    }

    #[test]
    fn a_name_that_does_not_fit_is_refused() {
        assert_eq!(encode(&message(&"n".repeat(65_536), b""), &mut KeyField::new()), None);
        assert_eq!(encode(&message("", b""), &mut KeyField::new()), None);
        assert_eq!(encode(&message(&"n".repeat(65_535), b""), &mut KeyField::new()), Some(()));
    }
}
