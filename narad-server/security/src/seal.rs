//! Seals the keys for SCRAM with the broker's master secret, so that the metadata alone cannot confirm a guess.
//!
//! Sealed keys are stored as `sealed$` and the Base64 of a nonce, the encrypted text of the keys, and its tag.

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use narad_core::units::secret::Secret;
use narad_meta::PasswordHash;
use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Salt},
};

const PREFIX: &str = "sealed$";
/// Keeps the key of the seal apart from all else that is made from the master secret.
const PURPOSE: &[&[u8]] = &[b"narad scram keys"];

/// Returns true if these keys for SCRAM are of no use without the master secret.
pub fn is_sealed(keys: &PasswordHash) -> bool {
    keys.as_str().starts_with(PREFIX)
}

/// Seals keys for SCRAM. Returns `None` if they are sealed already.
pub fn seal(keys: &PasswordHash, master: &Secret) -> Option<PasswordHash> {
    if is_sealed(keys) {
        return None;
    }
    let nonce: [u8; NONCE_LEN] = rand::random();
    let mut text = keys.as_str().as_bytes().to_vec();
    key_of(master)?
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text)
        .ok()?;
    let sealed = STANDARD_NO_PAD.encode([nonce.as_slice(), text.as_slice()].concat());
    Some(PasswordHash::new(format!("{PREFIX}{sealed}")))
}

/// Returns stored keys in clear. `None` if they are sealed, and `master` is missing or another one.
pub(crate) fn unseal(keys: &PasswordHash, master: Option<&Secret>) -> Option<PasswordHash> {
    let Some(sealed) = keys.as_str().strip_prefix(PREFIX) else { return Some(keys.clone()) };
    let mut bytes = STANDARD_NO_PAD.decode(sealed).ok()?;
    let (nonce, text) = bytes.split_at_mut_checked(NONCE_LEN)?;
    let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
    let text = key_of(master?)?.open_in_place(nonce, Aad::empty(), text).ok()?;
    Some(PasswordHash::new(str::from_utf8(text).ok()?))
}

fn key_of(master: &Secret) -> Option<LessSafeKey> {
    let extracted = Salt::new(HKDF_SHA256, &[]).extract(master.expose());
    let key = UnboundKey::from(extracted.expand(PURPOSE, &CHACHA20_POLY1305).ok()?);
    Some(LessSafeKey::new(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sealed_keys_open_only_with_their_secret_and_unsealed_ones_always() {
        let master = Secret::from("master");
        let keys = PasswordHash::new("16384$salt$stored$server");

        let sealed = seal(&keys, &master).unwrap();

        assert_eq!(seal(&sealed, &master), None);
        assert_eq!(unseal(&sealed, Some(&master)).as_ref(), Some(&keys));
        assert_eq!(unseal(&sealed, Some(&Secret::from("other"))), None);
        assert_eq!(unseal(&sealed, None), None);
        assert_eq!(unseal(&PasswordHash::new("sealed$AAAA"), Some(&master)), None);
        assert_eq!(unseal(&keys, None).as_ref(), Some(&keys));
    }
}
