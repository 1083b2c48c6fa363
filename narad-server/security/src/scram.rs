//! The keys of SCRAM (RFC 5802), with which a client proves that it knows a password without sending it.
//!
//! The keys are made when a password is set. They let nobody log in, but are cheaper to attack than its hash. So
//! they are stored under a [seal](crate::seal) where possible. This module gets them in clear.

use std::{num::NonZeroU32, sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use narad_core::units::secret::Secret;
use narad_meta::PasswordHash;
use ring::{digest::digest, hmac, pbkdf2};

use crate::{authenticator::REMEMBERED, throttle::Throttle};

/// The most that Apache Kafka takes, so its clients take it too.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(16_384).unwrap();
const SALT_BYTES: usize = 16;

/// The hash function of a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mechanism {
    /// SCRAM-SHA-256.
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

impl Mechanism {
    /// Both, in the order of their stored keys.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Returns its name in SASL.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    fn algorithms(self) -> (hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Self::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Self::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        }
    }

    fn sign(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithms().0, key), message).as_ref().to_vec()
    }

    fn hash(self, bytes: &[u8]) -> Vec<u8> {
        digest(self.algorithms().0.digest_algorithm(), bytes).as_ref().to_vec()
    }
}

/// What a client needs to make its proof.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Challenge {
    /// The salt of the password.
    pub salt: Vec<u8>,
    /// The rounds of PBKDF2.
    pub iterations: u32,
    pub(crate) mechanism: Mechanism,
    pub(crate) name: Arc<str>,
}

impl Challenge {
    /// Without `keys`, the salt is made up from `secret`, so that it does not tell whether the user exists.
    pub(crate) fn new(mechanism: Mechanism, name: &str, keys: Option<&PasswordHash>, secret: &[u8]) -> Self {
        let (iterations, salt) = match keys.and_then(|keys| Keys::parse(keys, mechanism)) {
            Some(keys) => (keys.iterations, keys.salt),
            None => {
                let mut salt = mechanism.sign(secret, name.as_bytes());
                salt.truncate(SALT_BYTES);
                (ITERATIONS.get(), salt)
            }
        };
        Self { salt, iterations, mechanism, name: name.into() }
    }
}

/// A client's answer to a [`Challenge`].
#[derive(Clone, Copy)]
#[allow(missing_debug_implementations, reason = "with the stored keys, a proof lets its reader log in")]
pub struct Proof<'a> {
    /// The messages of the login so far: `AuthMessage` in RFC 5802.
    pub messages: &'a [u8],
    /// `ClientProof` in RFC 5802.
    pub bytes: &'a [u8],
}

/// The keys of one mechanism. They are stored as `ITERATIONS$SALT$STORED_KEY$SERVER_KEY`, with a space before the next.
struct Keys {
    iterations: u32,
    salt: Vec<u8>,
    stored: Vec<u8>,
    server: Vec<u8>,
}

impl Keys {
    fn parse(keys: &PasswordHash, mechanism: Mechanism) -> Option<Self> {
        let mut fields = keys.as_str().split(' ').nth(mechanism as usize)?.split('$');
        let iterations = fields.next()?.parse().ok()?;
        let mut bytes = || STANDARD_NO_PAD.decode(fields.next()?).ok();
        Some(Self { iterations, salt: bytes()?, stored: bytes()?, server: bytes()? })
    }
}

/// Makes the keys of both mechanisms. This takes some milliseconds.
///
/// A user keeps the salts of its `former` keys. Otherwise [`Attempts`] could not recognise its former password.
pub(crate) fn make_keys(password: &Secret, former: Option<&PasswordHash>) -> PasswordHash {
    let of = |mechanism: Mechanism| {
        let former = former.and_then(|former| Keys::parse(former, mechanism));
        let salt = former.map_or_else(|| rand::random::<[u8; SALT_BYTES]>().to_vec(), |former| former.salt);
        keys_text(mechanism, password, &salt, ITERATIONS)
    };
    PasswordHash::new(Mechanism::ALL.map(of).join(" "))
}

fn keys_text(mechanism: Mechanism, password: &Secret, salt: &[u8], iterations: NonZeroU32) -> String {
    let (signing, salting) = mechanism.algorithms();
    let mut salted = vec![0; signing.digest_algorithm().output_len()];
    pbkdf2::derive(salting, iterations, salt, password.expose(), &mut salted);
    let stored = mechanism.hash(&mechanism.sign(&salted, b"Client Key"));
    let server = mechanism.sign(&salted, b"Server Key");
    format!("{iterations}${}", [salt, &stored, &server].map(|bytes| STANDARD_NO_PAD.encode(bytes)).join("$"))
}

/// Returns the server's signature, if `proof` was made with the password of `keys`.
fn check(keys: &PasswordHash, mechanism: Mechanism, proof: Proof<'_>) -> Option<Vec<u8>> {
    let keys = Keys::parse(keys, mechanism).filter(|keys| keys.stored.len() == proof.bytes.len())?;
    let signature = mechanism.sign(&keys.stored, proof.messages);
    let client_key = Vec::from_iter(signature.iter().zip(proof.bytes).map(|(one, other)| one ^ other));
    // A client cannot steer this hash, so the time of the comparison tells it nothing.
    (mechanism.hash(&client_key) == keys.stored).then(|| mechanism.sign(&keys.server, proof.messages))
}

/// The logins of one user. All times are monotonic.
///
/// Each proof is different, so the repeat of a wrong password looks like a new guess. That is why these are counted
/// apart from passwords: they must not make the clients of other protocols wait.
#[derive(Default)]
pub(crate) struct Attempts {
    throttle: Throttle,
    keys: Option<PasswordHash>,
    /// The keys before the last change. A program that still has their password does not guess.
    former: Option<PasswordHash>,
    accepted_at: Option<Duration>,
}

impl Attempts {
    /// Returns the server's signature if `proof` is right.
    ///
    /// # Errors
    /// How long to wait. As with passwords, a right proof waits too, unless one was accepted in the last minutes.
    pub(crate) fn check(
        &mut self,
        keys: &PasswordHash,
        mechanism: Mechanism,
        proof: Proof<'_>,
        now: Duration,
    ) -> Result<Option<Vec<u8>>, Duration> {
        if self.keys.as_ref() != Some(keys) {
            *self = Self { former: self.keys.take(), keys: Some(keys.clone()), ..Self::default() };
        }
        let signature = check(keys, mechanism, proof);
        let is_recent = self.accepted_at.is_some_and(|at| now.saturating_sub(at) < REMEMBERED);
        if signature.is_none() || !is_recent {
            self.throttle.check(now)?;
        }
        if signature.is_some() {
            self.accepted_at = Some(now);
            if !is_recent {
                self.throttle.right();
            }
        } else if self.former.as_ref().and_then(|former| check(former, mechanism, proof)).is_none() {
            self.throttle.wrong(now);
        }
        Ok(signature)
    }
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    #[test]
    fn the_example_of_rfc_7677_is_accepted() {
        let salt = "W22ZaJ0SNY7soEsUEjb6gQ==";
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let messages = format!("n=user,r=rOprNGfwEbeRWgbNEkqO,r={nonce},s={salt},i=4096,c=biws,r={nonce}");
        let bytes = STANDARD.decode("dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=").unwrap();
        let salt = STANDARD.decode(salt).unwrap();
        let keys = keys_text(Mechanism::Sha256, &"pencil".into(), &salt, NonZeroU32::new(4096).unwrap());

        let proof = Proof { messages: messages.as_bytes(), bytes: &bytes };
        let signature = check(&PasswordHash::new(keys), Mechanism::Sha256, proof).unwrap();

        assert_eq!(STANDARD.encode(signature), "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    }
}
