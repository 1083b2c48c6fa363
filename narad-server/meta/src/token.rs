//! The record of an API token, with which a program logs in as a user.

use serde::{Deserialize, Serialize};

/// An API token of a user. The token itself is not stored, only its hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Token {
    /// The SHA-256 of the token's secret part, in hexadecimal.
    pub hash: String,
    /// What the token is for.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The creation time in Unix milliseconds.
    pub created_at_ms: i64,
    /// When the token expires, in Unix milliseconds; `None` if it never does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<i64>,
    /// Set if this is an access key, which signs requests and cannot be used as a token. Its secret is made from this
    /// random text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed: Option<String>,
}

impl Token {
    /// Creates a token that never expires.
    pub fn new(hash: String, description: String, created_at_ms: i64) -> Self {
        Self { hash, description, created_at_ms, expires_at_ms: None, seed: None }
    }

    /// Returns the id of the token among its user's tokens: the first 12 digits of its hash.
    pub fn id(&self) -> &str {
        Self::id_of(&self.hash)
    }

    /// Returns the id of the token with this hash.
    pub fn id_of(hash: &str) -> &str {
        hash.get(..12).unwrap_or(hash)
    }

    /// Returns true if the token has expired at `now_ms`.
    pub fn has_expired(&self, now_ms: i64) -> bool {
        self.expires_at_ms.is_some_and(|expires| expires <= now_ms)
    }
}

/// A change to the tokens of a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenChange {
    /// Adds a token, and removes the tokens that had expired by its creation time.
    Add(Token),
    /// Removes the token with this id, if there is one.
    Remove(String),
}

impl TokenChange {
    pub(crate) fn apply(&self, tokens: &mut Vec<Token>) {
        match self {
            Self::Add(new) => {
                // The change may be a repeated attempt, so the token can be there already.
                tokens.retain(|token| !token.has_expired(new.created_at_ms) && token.hash != new.hash);
                tokens.push(new.clone());
            }
            Self::Remove(id) => tokens.retain(|token| token.id() != id),
        }
    }
}
