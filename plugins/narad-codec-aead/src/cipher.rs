//! The two ciphers, and the derivation of a frame's key and nonce. Derived keys are wiped after use.

use aes_gcm::Aes256Gcm;
use chacha20poly1305::{
    ChaCha20Poly1305,
    aead::{AeadInOut, KeyInit, Nonce, Tag},
};
use hkdf::Hkdf;
use schemars::JsonSchema;
use serde::Deserialize;
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::{
    error::AeadError,
    key::{KEY_BYTES, Key},
};

/// The length of a frame's random bytes, from which its key and nonce are derived.
pub(crate) const SALT_BYTES: usize = 24;
/// The length of the tag that authenticates a frame.
pub(crate) const TAG_BYTES: usize = 16;
const NONCE_BYTES: usize = 12;

/// The cipher for new frames. Each frame names its cipher.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[non_exhaustive]
pub enum Cipher {
    /// AES-256-GCM. It is faster on processors with AES instructions, which nearly all have.
    #[default]
    #[serde(rename = "aes-256-gcm")]
    Aes256Gcm,
    /// ChaCha20-Poly1305. It is faster on other processors.
    #[serde(rename = "chacha20-poly1305")]
    ChaCha20Poly1305,
}

impl Cipher {
    /// Returns its number in a frame.
    pub(crate) fn number(self) -> u8 {
        match self {
            Self::Aes256Gcm => 1,
            Self::ChaCha20Poly1305 => 2,
        }
    }

    pub(crate) fn from_number(number: u8) -> Option<Self> {
        [Self::Aes256Gcm, Self::ChaCha20Poly1305].into_iter().find(|cipher| cipher.number() == number)
    }

    /// Encrypts in place, with the key and nonce that are derived from `key` and `salt`.
    pub(crate) fn seal(
        self,
        key: &Key,
        salt: &[u8; SALT_BYTES],
        bound: &[u8],
        bytes: &mut [u8],
    ) -> Result<[u8; TAG_BYTES], AeadError> {
        match self {
            Self::Aes256Gcm => seal::<Aes256Gcm>(self, key, salt, bound, bytes),
            Self::ChaCha20Poly1305 => seal::<ChaCha20Poly1305>(self, key, salt, bound, bytes),
        }
    }

    /// Decrypts what `seal` encrypted. Fails if the key, the salt, the bound data, the bytes or the tag changed.
    pub(crate) fn open(
        self,
        key: &Key,
        salt: &[u8; SALT_BYTES],
        bound: &[u8],
        bytes: &mut [u8],
        tag: &[u8; TAG_BYTES],
    ) -> Result<(), AeadError> {
        match self {
            Self::Aes256Gcm => open::<Aes256Gcm>(self, key, salt, bound, bytes, tag),
            Self::ChaCha20Poly1305 => open::<ChaCha20Poly1305>(self, key, salt, bound, bytes, tag),
        }
    }
}

fn seal<C: AeadInOut + KeyInit>(
    cipher: Cipher,
    key: &Key,
    salt: &[u8; SALT_BYTES],
    bound: &[u8],
    bytes: &mut [u8],
) -> Result<[u8; TAG_BYTES], AeadError> {
    let (cipher, nonce) = of_frame::<C>(cipher, key, salt)?;
    let tag = cipher.encrypt_inout_detached(&nonce, bound, bytes.into()).map_err(|_| AeadError::Refused)?;
    tag.as_slice().try_into().map_err(|_| AeadError::Refused)
}

fn open<C: AeadInOut + KeyInit>(
    cipher: Cipher,
    key: &Key,
    salt: &[u8; SALT_BYTES],
    bound: &[u8],
    bytes: &mut [u8],
    tag: &[u8; TAG_BYTES],
) -> Result<(), AeadError> {
    let (cipher, nonce) = of_frame::<C>(cipher, key, salt)?;
    let tag = Tag::<C>::try_from(&tag[..]).map_err(|_| AeadError::Refused)?;
    cipher.decrypt_inout_detached(&nonce, bound, bytes.into(), &tag).map_err(|_| AeadError::Refused)
}

/// The key and nonce of one frame. Both come from the frame's 192 random bits, so no other frame has them.
fn of_frame<C: AeadInOut + KeyInit>(
    cipher: Cipher,
    key: &Key,
    salt: &[u8; SALT_BYTES],
) -> Result<(C, Nonce<C>), AeadError> {
    let mut derived = Zeroizing::new([0; KEY_BYTES + NONCE_BYTES]);
    Hkdf::<Sha256>::new(Some(salt), key.bytes())
        .expand_multi_info(&[b"narad-codec-aead frame", &[cipher.number()]], &mut *derived)
        .map_err(|_| AeadError::Refused)?;
    let (key, nonce) = derived.split_at(KEY_BYTES);
    Ok((
        C::new_from_slice(key).map_err(|_| AeadError::Refused)?,
        Nonce::<C>::try_from(nonce).map_err(|_| AeadError::Refused)?,
    ))
}
