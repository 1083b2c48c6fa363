//! Access keys, with which clients sign their requests.
//!
//! To check a signature, the broker needs the secret, so a hash would not do. The secret is not stored either: it is made
//! from a stored seed and from the broker's master secret, if there is one.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use narad_core::units::secret::Secret;
use narad_meta::Token;
use sha2::{Digest as _, Sha256};

use crate::{Caller, token::hash};

/// What the id of a key begins with. The id of its record, a dot and the name of the user follow.
const PREFIX: &str = "NARAD";
/// The length of a secret, as clients of AWS know it.
const SECRET_CHARACTERS: usize = 40;

/// What a front end needs to check a signature.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct AccessKey {
    /// The secret that the client signs with.
    pub secret: Secret,
    /// The caller of the request, once its signature is found to be right.
    pub caller: Caller,
}

/// Makes an access key. Returns its secret, and the record that the metastore keeps.
pub fn generate_access_key(master: Option<&Secret>, description: String, now_ms: i64) -> (Secret, Token) {
    let seed = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
    let secret = derive(master, &seed);
    let mut record = Token::new(hash(&secret), description, now_ms);
    record.seed = Some(seed);
    (secret.into(), record)
}

/// Returns the id that clients send for the key of `user` with this record.
pub fn access_key_id(user: &str, record: &Token) -> String {
    format!("{PREFIX}{}.{user}", record.id().to_ascii_uppercase())
}

/// Returns the id of a key's record, as the audit log has it, from the id that clients send.
pub fn record_id(id: &str) -> String {
    id.strip_prefix(PREFIX).and_then(|rest| rest.split('.').next()).unwrap_or_default().to_ascii_lowercase()
}

/// Returns the name of the user in the id of a key.
pub(crate) fn user_of(id: &str) -> Option<&str> {
    Some(id.strip_prefix(PREFIX)?.split_once('.')?.1)
}

/// Returns the secret of a key. `None` if the key was made with another master secret.
pub(crate) fn secret_of(record: &Token, master: Option<&Secret>) -> Option<Secret> {
    let seed = record.seed.as_deref()?;
    // The key may be older than the master secret.
    let mut secrets = [master, None].into_iter().map(|master| derive(master, seed));
    secrets.find(|secret| hash(secret) == record.hash).map(Secret::from)
}

/// Returns true if the record alone gives `secret` away. Releases up to 388f939d made such keys.
pub(crate) fn is_unprotected(record: &Token, secret: &Secret) -> bool {
    record.seed.as_deref().is_some_and(|seed| derive(None, seed).as_bytes() == secret.expose())
}

fn derive(master: Option<&Secret>, seed: &str) -> String {
    let master = Sha256::digest(master.map(Secret::expose).unwrap_or_default());
    let mut secret = URL_SAFE_NO_PAD.encode(Sha256::new().chain_update(seed).chain_update(master).finalize());
    secret.truncate(SECRET_CHARACTERS);
    secret
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_needs_the_master_secret_that_it_was_made_with() {
        let (master, other) = (Secret::from("master"), Secret::from("other"));

        let (secret, record) = generate_access_key(Some(&master), String::new(), 0);
        let (older, older_record) = generate_access_key(None, String::new(), 0);

        assert!(is_unprotected(&older_record, &older) && !is_unprotected(&record, &secret));
        assert_eq!(secret_of(&record, Some(&master)), Some(secret));
        assert_eq!((secret_of(&record, Some(&other)), secret_of(&record, None)), (None, None));
        assert_eq!(secret_of(&older_record, Some(&master)), Some(older));
        assert_eq!(user_of(&access_key_id("ann.b", &record)), Some("ann.b"));
    }
}
