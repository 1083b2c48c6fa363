//! Parses keys, and wipes them from memory when they are dropped.
//!
//! No error and no `Debug` output contains any part of the text, because an invalid line may still be almost a key.
//! Errors name the line by its number.

use std::{collections::BTreeMap, fmt};

use base64ct::{Base64, Encoding};
use hkdf::Hkdf;
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::source::KeyError;

/// The length of a key in bytes.
pub const KEY_BYTES: usize = 32;
/// The length of a fingerprint in bytes.
pub(crate) const FINGERPRINT_BYTES: usize = 4;
pub(crate) const NO_KEY: &str = "it holds no key";

/// A key with its fingerprint. Frames contain the fingerprint. It distinguishes a wrong key from a damaged frame, and
/// reveals nothing about the key.
pub(crate) struct Key {
    bytes: Zeroizing<[u8; KEY_BYTES]>,
    fingerprint: [u8; FINGERPRINT_BYTES],
}

impl Key {
    fn new(bytes: Zeroizing<[u8; KEY_BYTES]>) -> Result<Self, KeyError> {
        let mut fingerprint = [0; FINGERPRINT_BYTES];
        Hkdf::<Sha256>::new(None, &*bytes)
            .expand(b"narad-codec-aead fingerprint", &mut fingerprint)
            .map_err(|_| KeyError("a key could not be prepared".to_owned()))?;
        Ok(Self { bytes, fingerprint })
    }

    pub(crate) fn bytes(&self) -> &[u8; KEY_BYTES] {
        &self.bytes
    }

    pub(crate) fn fingerprint(&self) -> [u8; FINGERPRINT_BYTES] {
        self.fingerprint
    }
}

/// Keys by their number. One of them is active and encrypts new frames. The others only decrypt.
///
/// The text has one key per line: its number from 1 to 4,294,967,295, a colon, and its 32 bytes in base64. Commas can
/// also separate keys. Empty lines and lines that begin with `#` are ignored. The last key is the active one, so add
/// new keys at the end.
///
/// ```
/// use narad_codec_aead::KeyRing;
///
/// let text = "1:c2l4dGVlbiBieXRlcywgYW5kIHNpeHRlZW4gbW9yZS4=\n2:YW5kIGFub3RoZXIgb25lLCBvZiBhcyBtYW55IG9uZXM=";
/// let ring = KeyRing::parse(text)?;
/// assert_eq!((ring.active(), ring.ids().collect::<Vec<_>>()), (2, vec![1, 2]));
/// assert_eq!(format!("{ring:?}"), "KeyRing { keys: [1, 2], active: 2 }");
/// # Ok::<(), narad_codec_aead::KeyError>(())
/// ```
pub struct KeyRing {
    keys: BTreeMap<u32, Key>,
    active: u32,
}

impl fmt::Debug for KeyRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<_> = self.ids().collect();
        f.debug_struct("KeyRing").field("keys", &ids).field("active", &self.active).finish()
    }
}

impl KeyRing {
    /// Parses the keys in `text`.
    ///
    /// # Errors
    /// If a line is not a valid key, if two keys have the same number, or if there is no key.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        let (mut keys, mut active) = (BTreeMap::new(), None);
        // A carriage return alone ends a line too.
        for (index, line) in text.lines().flat_map(|line| line.split('\r')).enumerate() {
            // `$(cat FILE)` puts the byte order mark of a file into a variable.
            let line = line.trim_start_matches('\u{feff}').trim();
            if line.starts_with('#') {
                continue;
            }
            let number = index.saturating_add(1);
            for entry in line.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
                let (id, key) = entry_of(entry, number)?;
                if keys.insert(id, key).is_some() {
                    return Err(KeyError(format!("line {number}: there is a key {id} already")));
                }
                active = Some(id);
            }
        }
        Ok(Self { keys, active: active.ok_or_else(|| KeyError(NO_KEY.to_owned()))? })
    }

    /// Makes another key the active one.
    ///
    /// # Errors
    /// If there is no key with this number.
    pub fn with_active(self, id: u32) -> Result<Self, KeyError> {
        if self.keys.contains_key(&id) {
            return Ok(Self { active: id, ..self });
        }
        let known: Vec<_> = self.ids().collect();
        Err(KeyError(format!("key {id} is to encrypt new frames and is not there; there are {known:?}")))
    }

    /// Returns the number of the key that encrypts new frames.
    pub fn active(&self) -> u32 {
        self.active
    }

    /// Returns the numbers of all keys.
    pub fn ids(&self) -> impl Iterator<Item = u32> {
        self.keys.keys().copied()
    }

    pub(crate) fn get(&self, id: u32) -> Option<&Key> {
        self.keys.get(&id)
    }
}

fn entry_of(entry: &str, line: usize) -> Result<(u32, Key), KeyError> {
    const LENGTH: &str = "has another length than 32 bytes; if its base64 is wrapped, join the lines";
    let bad_line = |problem: &str| KeyError(format!("line {line}: {problem}"));
    let (id, key) = entry.split_once(':').ok_or_else(|| bad_line("expected <number>:<key in base64>"))?;
    let id = id.trim().parse::<u32>().ok().filter(|id| *id > 0);
    let id = id.ok_or_else(|| bad_line("the number before the colon is not one of 1 to 4294967295"))?;
    let bad_key = |problem: &str| bad_line(&format!("key {id} {problem}"));
    // Leave room for a longer key, so that the error can say whether the key is too long or not base64.
    let mut room = Zeroizing::new([0; 4 * KEY_BYTES]);
    let bytes = match Base64::decode(key.trim(), &mut *room) {
        Ok(bytes) if bytes.len() == KEY_BYTES => bytes,
        Ok(_) => return Err(bad_key(LENGTH)),
        Err(base64ct::Error::InvalidLength) if key.len() > 5 * KEY_BYTES => return Err(bad_key(LENGTH)),
        Err(_) => return Err(bad_key("is not base64 with its padding")),
    };
    let mut exact = Zeroizing::new([0; KEY_BYTES]);
    exact.copy_from_slice(bytes);
    Ok((id, Key::new(exact)?))
}
