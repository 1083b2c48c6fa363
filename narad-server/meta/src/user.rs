//! A user's record, and the rules for user names.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{GivenUserLimits, Token, TokenChange, UserLimits, names::is_name, record::is_zero};

/// A user's metadata.
// This is also its stored form. Earlier releases left out each field that has a default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct User {
    /// Its name.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub name: Arc<str>,
    /// True for the user that the first start created. It may do everything and cannot be deleted.
    pub root: bool,
    /// The hash of the user's password.
    pub password: PasswordHash,
    /// The keys that check this password in a login by SCRAM, if the broker has made them. They can be sealed.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub scram: Option<PasswordHash>,
    /// What the user may do.
    pub grants: Vec<Grant>,
    /// The user's API tokens, oldest first.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub tokens: Vec<Token>,
    /// How much the user may produce, consume and store.
    #[serde(default, skip_serializing_if = "UserLimits::is_empty")]
    pub limits: UserLimits,
    /// The creation time in Unix milliseconds.
    pub created_at_ms: i64,
    /// The time of the last change in Unix milliseconds.
    pub updated_at_ms: i64,
    /// The metastore's version at the user's last change. The store sets it.
    pub version: u64,
}

impl User {
    /// Creates a user without rights, for the store to add.
    pub fn new(name: UserName, password: PasswordHash, created_at_ms: i64) -> Self {
        Self {
            name: name.0,
            root: false,
            password,
            scram: None,
            grants: Vec::new(),
            tokens: Vec::new(),
            limits: UserLimits::default(),
            created_at_ms,
            updated_at_ms: created_at_ms,
            version: 0,
        }
    }
}

/// A salted password hash as a PHC string. A leaked hash can be attacked offline, so `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordHash(Arc<str>);

impl PasswordHash {
    /// Wraps the hash `phc`. An invalid hash is noticed only when a password is checked against it.
    pub fn new(phc: impl Into<Arc<str>>) -> Self {
        Self(phc.into())
    }

    /// Returns the PHC string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// What a grant allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// Produce to matching topics.
    Produce,
    /// Consume, replay and ack messages of matching topics.
    Consume,
    /// Create topics with matching names.
    Create,
    /// Everything.
    Admin,
    /// See matching topics with their metrics and problems, and none of their messages.
    Monitor,
}

/// Allows one action on matching topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    /// The allowed action.
    pub action: Action,
    /// The matching topics: names, or prefixes that end in `*`. Empty for `admin`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub patterns: Vec<String>,
}

/// A change to a user. Fields that are `None` stay as they are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserChange {
    /// The new grants, replacing all old ones.
    pub grants: Option<Vec<Grant>>,
    /// The new limits.
    pub limits: GivenUserLimits,
    /// The new password.
    pub password: Option<PasswordHash>,
    /// The keys of the new password for SCRAM. Those of the old one end with it.
    pub scram: Option<PasswordHash>,
    /// True to remove the keys for SCRAM, although the password stays.
    pub removes_scram: bool,
    /// Refuses the change unless this is still the current password.
    pub if_password: Option<PasswordHash>,
    /// Refuses the change unless these are still the current grants.
    pub if_grants: Option<Vec<Grant>>,
    /// A token to add or to remove.
    pub token: Option<TokenChange>,
    /// The time of the change in Unix milliseconds.
    pub updated_at_ms: i64,
}

impl UserChange {
    pub(super) fn apply(&self, user: &mut User) {
        if let Some(grants) = &self.grants {
            user.grants.clone_from(grants);
        }
        if self.removes_scram {
            user.scram = None;
        }
        if let Some(password) = &self.password {
            user.password = password.clone();
            user.scram.clone_from(&self.scram);
        }
        if let Some(token) = &self.token {
            token.apply(&mut user.tokens);
        }
        user.limits.set(self.limits);
        user.updated_at_ms = self.updated_at_ms;
    }
}

/// A valid user name: 1 to 64 of `A-Z a-z 0-9 . _ -`, but not `.` or `..`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserName(pub(crate) Arc<str>);

/// The text is not a valid user name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a user's name is 1 to 64 of A-Z a-z 0-9 . _ -, and neither . nor ..")]
pub struct UserNameError;

impl UserName {
    /// Checks `text` and returns it as a name.
    ///
    /// # Errors
    /// The text is not a valid user name.
    pub fn new(text: &str) -> Result<Self, UserNameError> {
        if is_name(text, 64) { Ok(Self(text.into())) } else { Err(UserNameError) }
    }

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Begins the name of a user that is not stored. No stored name has a colon.
const EXTERNAL: &str = "external:";

/// Returns a user that the authenticator of a custom broker has let in. It has no rights yet.
pub fn external_user(name: &str) -> User {
    User::new(UserName(format!("{EXTERNAL}{name}").into()), PasswordHash::new(""), 0)
}

/// Returns true if this is the name of an [`external_user`]. Such a user owns topics although it has no record.
pub fn is_external(name: &str) -> bool {
    name.starts_with(EXTERNAL)
}
