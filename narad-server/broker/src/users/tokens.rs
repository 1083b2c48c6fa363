//! Creates, lists and deletes API tokens for authorized callers.

use std::time::Duration;

use narad_core::units::{duration, secret::Secret};
use narad_meta::{Token, TokenChange, User, UserChange};

use crate::{
    Broker, BrokerError,
    security::{Caller, generate_token},
    users::accounts::{admins_only, check_may_let_in, forbidden},
};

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

impl Broker {
    /// Returns the caller for an API token. `None` if the token is wrong or has expired.
    ///
    /// # Errors
    /// A failure of the metastore.
    pub async fn authenticate_token(&self, token: &Secret) -> Result<Option<Caller>, BrokerError> {
        Ok(self.0.authenticator.verify_token(token).await?)
    }

    /// Creates an API token for the user `name`. Returns the token, which cannot be read again, and its record. Tokens
    /// of the user that have expired are removed.
    ///
    /// # Errors
    /// `Forbidden` for another user unless `caller` is an admin, and for root unless `caller` is root. A token cannot
    /// create tokens for its own user or for admins. `Invalid`; `NoUser`; `TooManyTokens`.
    pub(crate) async fn create_token(
        &self,
        caller: &Caller,
        name: &str,
        new: NewToken,
    ) -> Result<(Secret, Token), BrokerError> {
        let user = self.user_with_tokens(caller, name).await?;
        check_may_let_in(caller, &user)?;
        if new.description.len() > MAX_DESCRIPTION {
            let reason = format!("at most {MAX_DESCRIPTION} bytes, not {}", new.description.len());
            return Err(BrokerError::invalid("description", reason));
        }
        if new.expires_in.is_some_and(|after| after < SHORTEST) {
            return Err(BrokerError::invalid("expires_in_ms", "a token is valid for at least a second"));
        }
        let now = self.now();
        let (token, hash) = generate_token(name);
        let mut record = Token::new(hash, new.description, now);
        record.expires_at_ms = new.expires_in.map(|after| now.saturating_add(duration::millis(after)));
        self.change_tokens(user, TokenChange::Add(record.clone())).await?;
        Ok((token, record))
    }

    /// The API tokens of the user `name`, oldest first.
    ///
    /// # Errors
    /// `Forbidden` for another user unless `caller` is an admin, and for root unless `caller` is root; `NoUser`.
    pub(crate) async fn tokens(&self, caller: &Caller, name: &str) -> Result<Vec<Token>, BrokerError> {
        Ok(self.user_with_tokens(caller, name).await?.tokens)
    }

    /// Deletes an API token. The next request that uses it is refused.
    ///
    /// # Errors
    /// As [`tokens`](Self::tokens); `NoToken`.
    pub(crate) async fn delete_token(
        &self,
        caller: &Caller,
        name: &str,
        id: &str,
    ) -> Result<(), BrokerError> {
        let user = self.user_with_tokens(caller, name).await?;
        if !user.tokens.iter().any(|token| token.id() == id) {
            return Err(BrokerError::NoToken { user: name.to_owned(), id: id.to_owned() });
        }
        self.change_tokens(user, TokenChange::Remove(id.to_owned())).await
    }

    /// Returns the user `name` if `caller` may manage its tokens.
    async fn user_with_tokens(&self, caller: &Caller, name: &str) -> Result<User, BrokerError> {
        if !caller.is(name) {
            admins_only(caller)?;
        }
        let user = self.existing(name).await?;
        if user.root && !caller.is_root() {
            return Err(forbidden("only root manages its tokens"));
        }
        Ok(user)
    }

    async fn change_tokens(&self, user: User, token: TokenChange) -> Result<(), BrokerError> {
        let broker = self.clone();
        self.change(async move {
            let _alone = broker.0.token_changes.lock().await;
            let (tokens, now) = (broker.existing(&user.name).await?.tokens, broker.now());
            let valid = tokens.iter().filter(|token| !token.has_expired(now)).count();
            if matches!(token, TokenChange::Add(_)) && valid >= MAX_TOKENS {
                return Err(BrokerError::TooManyTokens { user: user.name.to_string(), count: MAX_TOKENS });
            }
            // Another user may have the same name by now. The password tells them apart, because its salt differs.
            let if_password = Some(user.password);
            let change =
                UserChange { token: Some(token), if_password, updated_at_ms: now, ..UserChange::default() };
            broker.0.catalog.meta().update_user(&user.name, change).await?;
            Ok(())
        })
        .await
    }
}
