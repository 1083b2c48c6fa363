//! The session's calls to create, list and delete API tokens and access keys.

use narad_core::units::secret::Secret;
use narad_meta::{Token, User};
use narad_security::{audit::Change, record_id, token_id};

use super::{Session, users::forbid_if};
use crate::{BrokerError, users::NewToken};

impl Session {
    /// Creates an API token for the user `name`. Returns the token, which cannot be read again, and its record. Tokens
    /// of the user that have expired are removed.
    ///
    /// # Errors
    /// `Forbidden` for another user unless the caller is an admin, and for root unless the caller is root. A token
    /// cannot create tokens for its own user or for admins. `Invalid`; `NoUser`; `TooManyTokens`.
    pub async fn create_token(&self, name: &str, new: NewToken) -> Result<(Secret, Token), BrokerError> {
        let user = name.to_owned();
        let change = Change::new("user.create_token", name).with("description", &new.description);
        let describe = |change: Change, (_, token): &(Secret, Token)| {
            change.with("id", token.id()).with("expires_at_ms", token.expires_at_ms)
        };
        self.audited_with(change, describe, |session| async move {
            let user = session.token_owner(&user).await?;
            session.check_may_let_in(&user)?;
            session.parts.users.create_token(user, new).await
        })
        .await
    }

    /// The API tokens of the user `name`, oldest first.
    ///
    /// # Errors
    /// `Forbidden` for another user unless the caller is an admin, and for root unless the caller is root; `NoUser`.
    pub async fn tokens(&self, name: &str) -> Result<Vec<Token>, BrokerError> {
        Ok(self.token_owner(name).await?.tokens.into_iter().filter(|token| token.seed.is_none()).collect())
    }

    /// Deletes an API token, given by its id or as the full token. The next request that uses it is refused.
    ///
    /// # Errors
    /// As [`tokens`](Self::tokens); `NoToken`.
    pub async fn delete_token(&self, name: &str, id: &str) -> Result<(), BrokerError> {
        let (user, id) = (name.to_owned(), token_id(id));
        self.audited(Change::new("user.delete_token", name).with("id", &id), |session| async move {
            session.parts.users.delete_token(session.token_owner(&user).await?, &id).await
        })
        .await
    }

    /// Creates an access key for the user `name`, with which a client signs its requests. Returns its secret, which is
    /// not shown again, and its record. [`access_key_id`](narad_security::access_key_id) gives its id.
    ///
    /// # Errors
    /// As [`create_token`](Self::create_token). Keys and tokens count together.
    pub async fn create_access_key(&self, name: &str, new: NewToken) -> Result<(Secret, Token), BrokerError> {
        let user = name.to_owned();
        let change = Change::new("user.create_key", name).with("description", &new.description);
        let describe = |change: Change, (_, key): &(Secret, Token)| {
            change.with("id", key.id()).with("expires_at_ms", key.expires_at_ms)
        };
        self.audited_with(change, describe, |session| async move {
            let user = session.token_owner(&user).await?;
            session.check_may_let_in(&user)?;
            session.parts.users.create_access_key(user, new).await
        })
        .await
    }

    /// The access keys of the user `name`, oldest first.
    ///
    /// # Errors
    /// As [`tokens`](Self::tokens).
    pub async fn access_keys(&self, name: &str) -> Result<Vec<Token>, BrokerError> {
        Ok(self.token_owner(name).await?.tokens.into_iter().filter(|key| key.seed.is_some()).collect())
    }

    /// Deletes an access key. The next request that it signs is refused.
    ///
    /// # Errors
    /// As [`tokens`](Self::tokens); `NoAccessKey`.
    pub async fn delete_access_key(&self, name: &str, id: &str) -> Result<(), BrokerError> {
        let (user, id) = (name.to_owned(), id.to_owned());
        self.audited(Change::new("user.delete_key", name).with("id", record_id(&id)), |session| async move {
            session.parts.users.delete_access_key(session.token_owner(&user).await?, &id).await
        })
        .await
    }

    /// Returns the user `name`, if the caller may manage its tokens.
    async fn token_owner(&self, name: &str) -> Result<User, BrokerError> {
        self.check_self_or_admin(name)?;
        let user = self.parts.users.get(name).await?;
        forbid_if(user.root && !self.caller.is_root(), "only root manages its tokens")?;
        Ok(user)
    }
}
