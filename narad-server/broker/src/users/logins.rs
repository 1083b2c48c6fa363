//! Finds the caller for credentials: among the stored users, or by asking the authenticator of a custom broker.

use std::{any::type_name, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use narad_core::{internal::trace::step, plugin::PluginError, units::secret::Secret};
use narad_meta::external_user;
use narad_security::{
    Caller, check_grants,
    login::{Shown, external_caller, is_stored_token, is_stored_user, shown_by},
    quotas::Identity,
    refusals,
};
use tokio::time::timeout;
use tracing::Instrument;

use super::Users;
use crate::{
    BrokerError,
    hooks::{Authenticate, Credentials, ExternalUser},
};

/// How long the authenticator may take.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a renewal trusts an answer. Otherwise, each request with a body would ask twice.
const FRESH: Duration = Duration::from_secs(1);
const MAX_NAME_BYTES: usize = 255;

type Answer = Result<Option<ExternalUser>, PluginError>;

/// An authenticator of any type.
pub(crate) trait AnyAuthenticator: Send + Sync {
    fn ask<'a>(&'a self, credentials: Credentials<'a>) -> BoxFuture<'a, Answer>;
}

impl<A: Authenticate> AnyAuthenticator for A {
    fn ask<'a>(&'a self, credentials: Credentials<'a>) -> BoxFuture<'a, Answer> {
        let span = step(format_args!("hook.authenticate {}", type_name::<A>()));
        // In the block, so that a panic before the future exists is caught too.
        Box::pin(async move { self.authenticate(credentials).await }.instrument(span))
    }
}

impl Users {
    /// Sets the authenticator of all later logins, unless there is one.
    pub(crate) fn set_external(&self, authenticator: impl Authenticate) {
        _ = self.external.set(Box::new(authenticator));
    }

    pub(crate) async fn log_in(&self, name: &str, password: &Secret) -> Result<Option<Caller>, BrokerError> {
        if self.external.get().is_some() && !Box::pin(is_stored_user(&self.authenticator, name)).await? {
            return self.ask_external(Some(name), password).await;
        }
        let verified = self.authenticator.verify(name, password).await.map_err(BrokerError::from);
        Ok(verified.inspect_err(log_limit)?.map(Caller::user))
    }

    pub(crate) async fn log_in_with_token(&self, token: &Secret) -> Result<Option<Caller>, BrokerError> {
        if self.external.get().is_some() && !is_stored_token(token) {
            return self.ask_external(None, token).await;
        }
        Ok(self.authenticator.verify_token(token).await?)
    }

    /// Returns the caller with its current rights, or `None` if its login has ended.
    pub(crate) async fn renew(&self, caller: &Caller) -> Result<Option<Caller>, BrokerError> {
        let Some(shown) = shown_by(caller) else { return Ok(self.authenticator.renew(caller).await?) };
        if self.clock.monotonic().saturating_sub(shown.accepted) <= FRESH {
            return Ok(Some(caller.clone()));
        }
        let renewed = self.ask_external(shown.name.as_deref(), &shown.secret).await?;
        Ok(renewed.filter(|renewed| renewed.name() == caller.name()))
    }

    /// Asks the authenticator about the password of `name`, or about a token.
    fn ask_external<'a>(
        &'a self,
        name: Option<&'a str>,
        secret: &'a Secret,
    ) -> BoxFuture<'a, Result<Option<Caller>, BrokerError>> {
        Box::pin(async move {
            let Some(external) = self.external.get() else { return Ok(None) };
            let credentials = name
                .map_or(Credentials::Token(secret), |name| Credentials::Password { name, password: secret });
            let answer =
                match timeout(TIMEOUT, AssertUnwindSafe(external.ask(credentials)).catch_unwind()).await {
                    Ok(Ok(answer)) => answer,
                    Ok(Err(_)) => Err("it panicked".into()),
                    Err(_) => Err(format!("it gave no answer within {TIMEOUT:?}").into()),
                };
            let shown = Shown {
                name: name.map(str::to_owned),
                secret: secret.clone(),
                accepted: self.clock.monotonic(),
            };
            answer.and_then(|user| user.map(|user| caller_of(user, shown)).transpose()).map_err(|error| {
                // The client has not logged in, so it does not get the cause.
                tracing::error!(%error, "the authenticator failed");
                BrokerError::AuthenticatorFailed
            })
        })
    }
}

/// Logs a login that a limit has refused. Only a stored user is throttled, so that name is no secret.
fn log_limit(error: &BrokerError) {
    let Some((limit, cause)) = error.limit() else { return };
    let user = match error {
        BrokerError::Throttled { name, .. } => Some(Identity::User(name.as_str().into())),
        _ => None,
    };
    refusals::log(user.as_ref(), None, limit, &cause);
}

fn caller_of(found: ExternalUser, shown: Shown) -> Result<Caller, PluginError> {
    let ExternalUser { name, grants, max_bytes_per_second, max_messages_per_second, max_topics } = found;
    if !(1..=MAX_NAME_BYTES).contains(&name.len()) || name.contains(char::is_control) {
        return Err(
            format!("a user's name is 1 to {MAX_NAME_BYTES} bytes, without control characters").into()
        );
    }
    check_grants(&grants).map_err(|error| format!("the grants of {name}: {error}"))?;
    let mut user = external_user(&name);
    user.grants = grants;
    user.limits.max_bytes_per_second = max_bytes_per_second;
    user.limits.max_messages_per_second = max_messages_per_second;
    user.limits.max_topics = max_topics;
    Ok(external_caller(Arc::new(user), shown))
}
