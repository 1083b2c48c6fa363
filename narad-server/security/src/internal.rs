//! For Narad's own crates. Not promised: any release can change or remove these items.

use std::sync::Arc;

use narad_meta::{User, internal::Recorded};
use serde::{Deserialize, Serialize};

use crate::{AuthError, Authenticator, Caller};

/// A caller on its way to another node. It has no password and no token, only their hashes.
#[derive(Debug, Serialize, Deserialize)]
pub struct Login {
    user: Option<Recorded<User>>,
    token: Option<Arc<str>>,
}

impl Login {
    /// Returns the login of `caller`.
    pub fn of(caller: &Caller) -> Self {
        Self { user: caller.user.as_deref().cloned().map(Recorded), token: caller.token.clone() }
    }

    /// Returns the caller with the rights that it has by the users of `authenticator`: see [`Authenticator::renew`].
    ///
    /// # Errors
    /// A failure of the metastore.
    pub async fn renew(self, authenticator: &Authenticator) -> Result<Option<Caller>, AuthError> {
        let caller = Caller { user: self.user.map(|Recorded(user)| Arc::new(user)), token: self.token };
        let version = |caller: &Caller| caller.user.as_ref().map_or(0, |user| user.version);
        // A front end with its own logins makes users that were never stored.
        if version(&caller) == 0 {
            return Ok(Some(caller));
        }
        // It can also give a stored user other grants. Those hold while the record stays the same, and never grow.
        let Some(renewed) = authenticator.renew(&caller).await? else { return Ok(None) };
        Ok(Some(if version(&renewed) == version(&caller) { caller } else { renewed.limited_to(&caller) }))
    }
}
