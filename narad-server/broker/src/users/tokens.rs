//! Creates and deletes API tokens and access keys.

use std::{sync::Arc, time::Duration};

use narad_core::units::{duration, secret::Secret};
use narad_meta::{Token, TokenChange, User, UserChange};
use narad_security::{AccessKey, access_key_id, generate_access_key, generate_token};

use super::Users;
use crate::BrokerError;

/// The maximum number of tokens per user.
const MAX_TOKENS: usize = 100;
/// The shortest lifetime of a token.
const SHORTEST: Duration = Duration::from_secs(1);
/// The longest description of a token, in bytes.
const MAX_DESCRIPTION: usize = 200;

/// A token to be created.
#[derive(Debug, Clone, Default)]
pub struct NewToken {
    /// What the token is for; at most 200 bytes.
    pub description: String,
    /// How long the token is valid; `None` for ever.
    pub expires_in: Option<Duration>,
}

impl Users {
    /// Creates an API token for `user`. Returns the token, which cannot be read again, and its record. Tokens of the
    /// user that have expired are removed.
    ///
    /// # Errors
    /// `Invalid`; `NoUser`; `TooManyTokens`.
    pub(crate) async fn create_token(
        self: &Arc<Self>,
        user: User,
        new: NewToken,
    ) -> Result<(Secret, Token), BrokerError> {
        let (token, hash) = generate_token(&user.name);
        let record = Token::new(hash, new.description.clone(), self.clock.unix_ms());
        Ok((token, self.add_token(user, record, new).await?))
    }

    /// Like [`create_token`](Self::create_token), for an access key. Returns its secret.
    pub(crate) async fn create_access_key(
        self: &Arc<Self>,
        user: User,
        new: NewToken,
    ) -> Result<(Secret, Token), BrokerError> {
        let master = self.access_key_secret.as_ref();
        if master.is_none() {
            tracing::warn!(
                "NARAD_ACCESS_KEY_SECRET is not set, so the metadata and their backups give this access key away"
            );
        }
        let (secret, record) = generate_access_key(master, new.description.clone(), self.clock.unix_ms());
        Ok((secret, self.add_token(user, record, new).await?))
    }

    pub(crate) async fn access_key(&self, id: &str) -> Result<Option<AccessKey>, BrokerError> {
        Ok(self.authenticator.access_key(id, self.access_key_secret.as_ref()).await?)
    }

    async fn add_token(
        self: &Arc<Self>,
        user: User,
        mut record: Token,
        new: NewToken,
    ) -> Result<Token, BrokerError> {
        if new.description.len() > MAX_DESCRIPTION {
            let reason = format!("at most {MAX_DESCRIPTION} bytes, not {}", new.description.len());
            return Err(BrokerError::invalid("description", reason));
        }
        if new.expires_in.is_some_and(|after| after < SHORTEST) {
            return Err(BrokerError::invalid("expires_in_ms", "a token is valid for at least a second"));
        }
        let now = record.created_at_ms;
        record.expires_at_ms = new.expires_in.map(|after| now.saturating_add(duration::millis(after)));
        self.change_tokens(user, TokenChange::Add(record.clone())).await?;
        Ok(record)
    }

    /// Deletes an API token. The next request that uses it is refused.
    ///
    /// # Errors
    /// `NoUser`; `NoToken`.
    pub(crate) async fn delete_token(self: &Arc<Self>, user: User, id: &str) -> Result<(), BrokerError> {
        if !user.tokens.iter().any(|token| token.id() == id && token.seed.is_none()) {
            return Err(BrokerError::NoToken { user: user.name.to_string(), id: id.to_owned() });
        }
        self.change_tokens(user, TokenChange::Remove(id.to_owned())).await
    }

    /// Deletes an access key, given by the id that clients send.
    ///
    /// # Errors
    /// `NoUser`; `NoAccessKey`.
    pub(crate) async fn delete_access_key(self: &Arc<Self>, user: User, id: &str) -> Result<(), BrokerError> {
        let key = user.tokens.iter().find(|key| key.seed.is_some() && access_key_id(&user.name, key) == id);
        let Some(removal) = key.map(|key| TokenChange::Remove(key.id().to_owned())) else {
            return Err(BrokerError::NoAccessKey { user: user.name.to_string(), id: id.to_owned() });
        };
        self.change_tokens(user, removal).await
    }

    async fn change_tokens(self: &Arc<Self>, user: User, token: TokenChange) -> Result<(), BrokerError> {
        let users = Arc::clone(self);
        let change = async move {
            let _alone = users.token_changes.lock().await;
            let is_new = matches!(token, TokenChange::Add(_));
            let _of_cluster = if is_new { Some(users.shards.hold_routes().await?) } else { None };
            let (tokens, now) = (users.get(&user.name).await?.tokens, users.clock.unix_ms());
            let valid = tokens.iter().filter(|token| !token.has_expired(now)).count();
            if is_new && valid >= MAX_TOKENS {
                return Err(BrokerError::TooManyTokens { user: user.name.to_string(), count: MAX_TOKENS });
            }
            // Another user may have the same name by now. The password tells them apart, because its salt differs.
            let if_password = Some(user.password);
            users
                .update(&user.name, UserChange { token: Some(token), if_password, ..UserChange::default() })
                .await?;
            Ok(())
        };
        self.shards.change(change).await
    }
}
