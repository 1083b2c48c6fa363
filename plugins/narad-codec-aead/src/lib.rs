//! The codec `aead`, number 9: encryption at rest over another codec.
//!
//! The nested codec compresses the records of a frame. Then this codec encrypts them with AES-256-GCM or
//! ChaCha20-Poly1305. Each frame has its own key and nonce.
//!
//! ```
//! use std::sync::Arc;
//! use narad_codec_aead::{Aead, Cipher, KeyRing};
//! use narad_core::plugin::Codec;
//!
//! let keys = KeyRing::parse("1:c2l4dGVlbiBieXRlcywgYW5kIHNpeHRlZW4gbW9yZS4=")?;
//! let codec = Aead::new(keys, Cipher::default(), Arc::new(narad_codecs::Zstd::default()))?;
//! assert_eq!((codec.number().get(), codec.name()), (9, "aead"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # What it protects
//!
//! - An attacker who has the files but not the keys cannot read records. The attacker sees how many records a frame
//!   has, and their total length before and after compression. If the attacker can have text written into the same
//!   frames as secrets, these lengths reveal something about the secrets. Use `none` as the nested codec then.
//! - The codec refuses a frame as corrupt if it was changed, or moved to another offset, partition or topic. It
//!   authenticates the log (incarnation and partition, or the name of a log without a topic), the base offset, the
//!   record count, the uncompressed length and the frame's own prefix.
//! - A frame whose key is missing or wrong does not count as corrupt. The error is a
//!   [`MissingResource`](narad_core::plugin::MissingResource) that names the key, and consumers do not skip the record.
//! - It also encrypts the files of the nested codec, such as dictionaries, because they are made of records.
//!
//! It does not hide headers, offsets, the high watermark or the times of files. It does not notice if an attacker rolls
//! the newest frames, a segment or a directory back to an older state.
//!
//! # Keys
//!
//! A [`KeyRing`] holds keys by number, and each frame names its key. To rotate, add a key with a new number at the
//! end, and reopen the logs. Keep each old key until retention has deleted its frames. Keys are wiped from memory
//! when they are dropped. Neither `Debug` nor an error shows them.
//!
//! # What is stored
//!
//! | offset | size | |
//! | --- | --- | --- |
//! | 0 | 1 | cipher: 1 is AES-256-GCM, 2 is ChaCha20-Poly1305 |
//! | 1 | 4 | the key's number, big-endian |
//! | 5 | 4 | the key's fingerprint |
//! | 9 | 24 | salt |
//! | 33 | n | encrypted: the nested codec's number as a frame header has it, and what that codec stored |
//! | 33 + n | 16 | tag |
//!
//! The fingerprint distinguishes a wrong key from a changed frame. It is derived from the key and reveals nothing
//! about it. The bytes before the encrypted ones are authenticated too.
//!
//! # Nonces
//!
//! Each call of `encode` takes 192 random bits from the system and stores them in the frame. HKDF-SHA-256 derives a
//! cipher key and a nonce from them and your key. So the codec needs no counter that must survive a crash. If a
//! commit fails and is tried again at the same offset, it draws new bits.
//!
//! After 2⁶⁴ frames with one key, over all logs, the chance that two frames share their bits is below 2⁻⁶⁴. No broker
//! gets there, and a rotation starts from zero. A frame has at most 256 MiB, far below the limits of both ciphers.

mod cipher;
mod codec;
mod config;
mod error;
mod files;
mod fingerprints;
mod key;
mod layout;
mod safe;
mod source;

pub use self::{
    cipher::Cipher,
    codec::Aead,
    config::{AeadConfig, register},
    error::AeadError,
    key::{KEY_BYTES, KeyRing},
    source::{DEFAULT_VARIABLE, KeyError, KeySource},
};
