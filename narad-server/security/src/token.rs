//! API tokens: `narad_`, 32 random bytes in Base64, a dot, and the name of the user.
//!
//! The random part cannot be guessed. So a token needs neither a slow hash nor a limit on wrong tries, unlike a
//! password.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use narad_core::units::secret::Secret;
use narad_meta::Token;
use sha2::{Digest as _, Sha256};

/// What a token begins with, so that people and scanners recognise a leaked one.
pub(crate) const PREFIX: &str = "narad_";

/// Makes a token for `user`, and returns it with the hash that the metastore keeps.
pub fn generate_token(user: &str) -> (Secret, String) {
    let secret = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
    let hash = hash(&secret);
    (Secret::from(format!("{PREFIX}{secret}.{user}")), hash)
}

/// Returns the user name in a token, and the hash of its random part. Returns `None` if the text is not a token.
pub(crate) fn parse(token: &Secret) -> Option<(&str, String)> {
    let (secret, user) = token.expose_text()?.strip_prefix(PREFIX)?.split_once('.')?;
    Some((user, hash(secret)))
}

/// Returns a token's id, given either the id or the token itself. The id is not secret.
pub fn token_id(given: &str) -> String {
    let Some(token) = given.strip_prefix(PREFIX) else { return given.to_owned() };
    let secret = token.split_once('.').map_or(token, |(secret, _)| secret);
    Token::id_of(&hash(secret)).to_owned()
}

pub(crate) fn hash(secret: &str) -> String {
    let digits = Sha256::digest(secret).into_iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_names_its_user_and_matches_only_its_own_hash() {
        let (token, hash) = generate_token("ann.b");
        assert_eq!(parse(&token), Some(("ann.b", hash.clone())));
        assert_eq!(hash.len(), 64);

        let (other, _) = generate_token("ann.b");
        assert_ne!(parse(&other).unwrap().1, hash);
        for no_token in ["", "narad_", "narad_abc", "abc.ann"] {
            assert_eq!(parse(&Secret::from(no_token)), None, "{no_token}");
        }
    }
}
