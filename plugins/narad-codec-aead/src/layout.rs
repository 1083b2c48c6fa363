//! The bytes around the encrypted part, and the data that a frame is bound to. No secret is used here. The
//! documentation of the crate describes the layout.

use narad_core::{identity::LogIdentity, plugin::FrameContext};

use crate::{
    cipher::{Cipher, SALT_BYTES, TAG_BYTES},
    error::AeadError,
    key::FINGERPRINT_BYTES,
};

/// The bytes before the encrypted part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Prefix {
    pub(crate) cipher: Cipher,
    pub(crate) key_id: u32,
    pub(crate) fingerprint: [u8; FINGERPRINT_BYTES],
    pub(crate) salt: [u8; SALT_BYTES],
}

/// The parts of a frame.
pub(crate) struct Parts<'a> {
    pub(crate) prefix: Prefix,
    pub(crate) encrypted: &'a [u8],
    pub(crate) tag: &'a [u8; TAG_BYTES],
}

impl Prefix {
    /// Its length.
    pub(crate) const BYTES: usize = 1 + 4 + FINGERPRINT_BYTES + SALT_BYTES;

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.push(self.cipher.number());
        out.extend_from_slice(&self.key_id.to_be_bytes());
        out.extend_from_slice(&self.fingerprint);
        out.extend_from_slice(&self.salt);
    }
}

/// Splits a frame into its parts. The caller must not trust them yet.
pub(crate) fn take_apart(stored: &[u8]) -> Result<Parts<'_>, AeadError> {
    let (&[cipher], rest) = stored.split_first_chunk().ok_or(AeadError::TooShort)?;
    let cipher = Cipher::from_number(cipher).ok_or(AeadError::UnknownCipher { number: cipher })?;
    let (key_id, rest) = rest.split_first_chunk().ok_or(AeadError::TooShort)?;
    let (&fingerprint, rest) = rest.split_first_chunk().ok_or(AeadError::TooShort)?;
    let (&salt, rest) = rest.split_first_chunk().ok_or(AeadError::TooShort)?;
    let (encrypted, tag) = rest.split_last_chunk().ok_or(AeadError::TooShort)?;
    let prefix = Prefix { cipher, key_id: u32::from_be_bytes(*key_id), fingerprint, salt };
    Ok(Parts { prefix, encrypted, tag })
}

/// Returns everything that the tag of a frame covers beside the encrypted bytes: the prefix, the log, and the place
/// of the frame in the log.
pub(crate) fn bound_to(prefix: &Prefix, frame: &FrameContext<'_>) -> Vec<u8> {
    let mut bytes = associated_data_start(b"narad-codec-aead 1", prefix, frame.log);
    bytes.extend_from_slice(&frame.log.partition.0.to_be_bytes());
    bytes.extend_from_slice(&frame.base_offset.get().to_be_bytes());
    bytes.extend_from_slice(&frame.count.to_be_bytes());
    bytes.extend_from_slice(&frame.uncompressed_len.to_be_bytes());
    bytes
}

/// Returns everything that the tag of a file covers. All partitions of a topic share the file.
pub(crate) fn file_bound_to(prefix: &Prefix, log: &LogIdentity, kept_as: &str) -> Vec<u8> {
    let mut bytes = associated_data_start(b"narad-codec-aead file 1", prefix, log);
    bytes.extend_from_slice(kept_as.as_bytes());
    bytes
}

/// Returns the label, the prefix, and the topic's incarnation or, without one, the name of the log. The name of a topic is
/// not in it, so an adopted directory can be read under another name.
fn associated_data_start(what: &[u8], prefix: &Prefix, log: &LogIdentity) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    bytes.extend_from_slice(what);
    prefix.write(&mut bytes);
    let LogIdentity { name, incarnation, .. } = log;
    match incarnation {
        Some(incarnation) => {
            bytes.push(1);
            bytes.extend_from_slice(incarnation.to_string().as_bytes());
        }
        None => {
            bytes.push(0);
            bytes.extend_from_slice(&(name.len() as u64).to_be_bytes());
            bytes.extend_from_slice(name.as_bytes());
        }
    }
    bytes
}
