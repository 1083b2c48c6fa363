//! Callers on their way to another node, and those that the authenticator of a custom broker has let in.

use std::{sync::Arc, time::Duration};

use narad_core::units::secret::Secret;
use narad_meta::User;
use serde::{Deserialize, Serialize};

use crate::{AuthError, Authenticator, Caller, token};

/// A caller on its way to another node. It has no password and no token, only their hashes.
#[derive(Debug, Serialize, Deserialize)]
pub struct Login {
    user: Option<Arc<User>>,
    token: Option<Arc<str>>,
}

impl Login {
    /// Returns the login of `caller`.
    pub fn of(caller: &Caller) -> Self {
        Self { user: caller.user.clone(), token: caller.token.clone() }
    }

    /// Returns the caller with the rights that it has by the users of `authenticator`: see [`Authenticator::renew`].
    ///
    /// # Errors
    /// A failure of the metastore.
    pub async fn renew(self, authenticator: &Authenticator) -> Result<Option<Caller>, AuthError> {
        let caller = Caller { user: self.user, token: self.token, shown: None };
        let version = |caller: &Caller| caller.user.as_ref().map_or(0, |user| user.version);
        // An authenticator, or a front end with its own logins, makes users that were never stored.
        if version(&caller) == 0 {
            return Ok(Some(caller));
        }
        // It can also give a stored user other grants. Those hold while the record stays the same, and never grow.
        let Some(renewed) = authenticator.renew(&caller).await? else { return Ok(None) };
        Ok(Some(if version(&renewed) == version(&caller) { caller } else { renewed.limited_to(&caller) }))
    }
}

/// The credentials that the authenticator of a custom broker has accepted. A renewal shows them again.
#[derive(Debug)]
pub struct Shown {
    /// The name that came with a password; `None` for a token.
    pub name: Option<String>,
    /// The password or the token.
    pub secret: Secret,
    /// When they were accepted, by the monotonic clock.
    pub accepted: Duration,
}

/// Returns the caller for a user that is not stored. Its token can leak as any other, and has the same restrictions.
pub fn external_caller(user: Arc<User>, shown: Shown) -> Caller {
    Caller { user: Some(user), token: shown.name.is_none().then(Arc::default), shown: Some(Arc::new(shown)) }
}

/// Returns the credentials of an [`external_caller`].
#[inline]
pub fn shown_by(caller: &Caller) -> Option<&Shown> {
    caller.shown.as_deref()
}

/// Returns true if a stored user has this name.
///
/// # Errors
/// A failure of the metastore.
pub async fn is_stored_user(authenticator: &Authenticator, name: &str) -> Result<bool, AuthError> {
    Ok(authenticator.find(name).await?.is_some())
}

/// Returns true if the token begins as those of stored users do.
pub fn is_stored_token(token: &Secret) -> bool {
    token.expose().starts_with(token::PREFIX.as_bytes())
}
