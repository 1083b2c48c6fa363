//! The session's calls to create, list and delete API tokens and access keys.

use narad_core::units::secret::Secret;
use narad_meta::{Token, User};
use narad_security::{audit::Change, record_id, token_id};

use super::{Session, requests::Request, users::forbid_if};
use crate::{BrokerError, users::NewToken};

impl Session {
    /// Creates an API token for the user `name`. Returns the token, which cannot be read again, and its record. Tokens
    /// of the user that have expired are removed.
    ///
    /// # Errors
    /// `Forbidden` for another user unless the caller is an admin, and for root unless the caller is root. A token
    /// cannot create tokens for its own user or for admins. `Invalid`; `NoUser`; `TooManyTokens`.
    pub async fn create_token(&self, name: &str, new: NewToken) -> Result<(Secret, Token), BrokerError> {
        self.add_token("user.create_token", name, self.parts.users.prepare_token(name, new)).await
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
        let id = token_id(id);
        let change = Change::new("user.delete_token", name).with("id", &id);
        self.change(change, Request::DeleteToken { user: name.to_owned(), id }).await
    }

    /// Creates an access key for the user `name`, with which a client signs its requests. Returns its secret, which is
    /// not shown again, and its record. [`access_key_id`](narad_security::access_key_id) gives its id.
    ///
    /// # Errors
    /// As [`create_token`](Self::create_token). Keys and tokens count together. `NoKeySecret`.
    pub async fn create_access_key(&self, name: &str, new: NewToken) -> Result<(Secret, Token), BrokerError> {
        self.add_token("user.create_key", name, self.parts.users.prepare_access_key(new)).await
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
        let change = Change::new("user.delete_key", name).with("id", record_id(id));
        self.change(change, Request::DeleteAccessKey { user: name.to_owned(), id: id.to_owned() }).await
    }

    /// Stores the record of a new token or access key for the user `name`. Returns it with its secret.
    async fn add_token(
        &self,
        action: &'static str,
        name: &str,
        (secret, record): (Secret, Token),
    ) -> Result<(Secret, Token), BrokerError> {
        let change = Change::new(action, name).with("description", &record.description);
        let describe = |change: Change, (_, token): &(Secret, Token)| {
            change.with("id", token.id()).with("expires_at_ms", token.expires_at_ms)
        };
        let request = Request::AddToken { user: name.to_owned(), record: record.clone() };
        let add = |session: Self| async move {
            if record.seed.is_some() && session.parts.users.lacks_key_secret() {
                return Err(BrokerError::NoKeySecret);
            }
            session.submit(request).await.map(|()| (secret, record))
        };
        self.audited_with(change, describe, add).await
    }

    /// Returns the user `name`, if the caller may manage its tokens.
    pub(super) async fn token_owner(&self, name: &str) -> Result<User, BrokerError> {
        self.check_self_or_admin(name)?;
        let user = self.parts.users.get(name).await?;
        forbid_if(user.root && !self.caller.is_root(), "only root manages its tokens")
            .inspect_err(|error| self.log_refusal("admin", error))?;
        Ok(user)
    }
}
