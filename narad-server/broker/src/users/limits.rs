//! The quotas of users.

use std::sync::Arc;

use narad_meta::{GivenUserLimits, User, UserChange};
use narad_security::quotas::{Exceeded, RateLimits};

use crate::{
    Broker, BrokerError,
    security::Caller,
    users::accounts::{admins_only, forbidden},
};

/// How many topics are read at a time to count them.
const PAGE: usize = 1000;

/// The source of a produce. It decides which quotas apply.
#[derive(Debug, Clone)]
pub(crate) enum Payer {
    /// The broker. No quota applies, not even that of the topic.
    Broker,
    /// The caller of a session, with its rate limits if it has any.
    Caller(Option<Arc<RateLimits>>),
}

impl Broker {
    /// Changes the limits of a user. They apply from the user's next request.
    ///
    /// # Errors
    /// `Forbidden` unless `caller` is an admin, and always for root; `Invalid` if nothing would change; `NoUser`.
    pub(crate) async fn set_limits(
        &self,
        caller: &Caller,
        name: &str,
        limits: GivenUserLimits,
    ) -> Result<User, BrokerError> {
        admins_only(caller)?;
        if limits == GivenUserLimits::default() {
            return Err(BrokerError::invalid("body", "nothing to change"));
        }
        if self.user_as(caller, name).await?.root {
            return Err(forbidden("root has no limits"));
        }
        let (broker, name) = (self.clone(), name.to_owned());
        self.change(async move {
            let updated_at_ms = broker.0.runtime.clock().unix_ms();
            let change = UserChange { limits, updated_at_ms, ..UserChange::default() };
            let user = broker.0.catalog.meta().update_user(&name, change).await?;
            broker.0.user_quotas.set_limits(&user.name, &user.limits);
            Ok(user)
        })
        .await
    }

    /// Fails if the caller already owns its maximum number of topics. No other topic may be created concurrently.
    ///
    /// # Errors
    /// `Quota`; a failure of the metastore.
    pub(crate) async fn check_may_own_another(&self, caller: &Caller) -> Result<(), BrokerError> {
        let Some((user, most)) = caller.limits().map(|(user, limits)| (user, limits.max_topics)) else {
            return Ok(());
        };
        if most == 0 {
            return Ok(());
        }
        let (mut after, mut owned) = (None, 0_u64);
        loop {
            let page = self.0.catalog.meta().topics(after.as_deref(), PAGE).await?;
            owned += page.iter().filter(|topic| topic.owner.as_ref() == Some(user)).count() as u64;
            if owned >= most {
                return Err(Exceeded::Topics { user: Arc::clone(user), most }.into());
            }
            match page.last() {
                Some(last) if page.len() == PAGE => after = Some(last.name.to_string()),
                _ => return Ok(()),
            }
        }
    }
}
