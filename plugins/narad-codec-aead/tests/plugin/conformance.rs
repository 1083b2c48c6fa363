//! Checks the contract of `Codec`, with each cipher and each kind of nested codec.

use std::sync::Arc;

use narad_codec_aead::{Aead, Cipher};
use narad_core::testkit::conformance;

use crate::support::{ONE, TWO, aead, ring};

#[test]
fn aes_over_zstd() {
    conformance::codec(|| Arc::new(aead(&[ONE, TWO], Cipher::Aes256Gcm)));
}

#[test]
fn chacha_over_none() {
    let none = || Arc::new(narad_codecs::None);
    conformance::codec(|| Arc::new(Aead::new(ring(&[ONE]), Cipher::ChaCha20Poly1305, none()).unwrap()));
}
