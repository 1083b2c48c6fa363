//! Shared test code: keys, frames and the results of decoding them.

use std::sync::Arc;

use narad_codec_aead::{Aead, AeadError, Cipher, KeyRing};
use narad_codecs::Zstd;
use narad_core::{
    format::Offset,
    identity::{Incarnation, LogIdentity, PartitionId},
    plugin::{Codec, FrameContext, MissingResource, PluginError},
};

pub(crate) const ONE: &str = "1:b25lb25lb25lb25lb25lb25lb25lb25lb25lb25lb24=";
pub(crate) const TWO: &str = "2:dHdvdHdvdHdvdHdvdHdvdHdvdHdvdHdvdHdvdHdvdHc=";
/// Another key with the number 1.
pub(crate) const OTHER_ONE: &str = "1:b3RoZXJvdGhlcm90aGVyb3RoZXJvdGhlcm90aGVyb3Q=";
pub(crate) const CIPHERS: [Cipher; 2] = [Cipher::Aes256Gcm, Cipher::ChaCha20Poly1305];

pub(crate) fn ring(lines: &[&str]) -> KeyRing {
    KeyRing::parse(&lines.join("\n")).unwrap()
}

pub(crate) fn aead(lines: &[&str], cipher: Cipher) -> Aead {
    Aead::new(ring(lines), cipher, Arc::new(Zstd::default())).unwrap()
}

pub(crate) fn log(topic: &str, incarnation: u64, partition: u32) -> LogIdentity {
    LogIdentity::partition(topic, Incarnation::new(incarnation), PartitionId(partition))
}

pub(crate) fn orders() -> LogIdentity {
    log("orders", 7, 3)
}

pub(crate) fn place(log: &LogIdentity, offset: u32, count: u32, len: usize) -> FrameContext<'_> {
    FrameContext::new(log, Offset::from(offset), count, len as u32)
}

pub(crate) const RECORDS: &[u8] =
    b"{\"order\":17,\"state\":\"shipped\"},{\"order\":18,\"state\":\"shipped\"}";

/// Returns the records, encrypted at offset 42 of `orders`.
pub(crate) fn frame(codec: &Aead) -> Vec<u8> {
    let mut out = b"before".to_vec();
    codec.encode(&place(&orders(), 42, 2, RECORDS.len()), RECORDS, &mut out).unwrap();
    out.split_off(b"before".len())
}

/// Decodes a frame at the same place.
pub(crate) fn read(codec: &Aead, stored: &[u8]) -> Result<Vec<u8>, Said> {
    read_at(codec, &place(&orders(), 42, 2, RECORDS.len()), stored)
}

#[derive(Debug, PartialEq)]
pub(crate) enum Said {
    MissingResource(AeadError),
    Corrupt(AeadError),
}

pub(crate) fn read_at(codec: &Aead, place: &FrameContext<'_>, stored: &[u8]) -> Result<Vec<u8>, Said> {
    let mut out = b"before".to_vec();
    let result = codec.decode(place, stored, &mut out);
    let appended = out.strip_prefix(b"before").unwrap().to_vec();
    match result {
        Ok(()) => Ok(appended),
        Err(error) => {
            assert!(appended.is_empty());
            Err(said(&error))
        }
    }
}

pub(crate) fn said(error: &PluginError) -> Said {
    match error.downcast_ref::<MissingResource>() {
        Some(missing) => Said::MissingResource(missing.what().downcast_ref::<AeadError>().unwrap().clone()),
        None => Said::Corrupt(error.downcast_ref::<AeadError>().unwrap().clone()),
    }
}
