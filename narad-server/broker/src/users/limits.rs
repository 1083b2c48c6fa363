//! Changes the limits of users, and keeps their quotas in step with the metadata.

use std::{collections::HashSet, sync::Arc};

use narad_meta::{GivenUserLimits, MetaError, User, UserChange};

use super::Users;
use crate::BrokerError;

impl Users {
    /// Changes the limits of a user. They apply from the user's next request.
    pub(crate) async fn set_limits(
        self: &Arc<Self>,
        name: &str,
        limits: GivenUserLimits,
    ) -> Result<User, BrokerError> {
        let (users, name) = (Arc::clone(self), name.to_owned());
        let change = async move {
            let user = users.update(&name, UserChange { limits, ..UserChange::default() }).await?;
            users.catch_up().await?;
            Ok(user)
        };
        self.shards.change(change).await
    }

    /// Gives the quotas the limits that the metadata have now, and forgets deleted users.
    pub(super) async fn catch_up(&self) -> Result<(), MetaError> {
        let mut followed = self.followed.lock().await;
        let users = self.meta.users().await?;
        users.iter().for_each(|user| self.quotas.set_limits(&user.name, &user.limits));
        let names: HashSet<Arc<str>> = users.into_iter().map(|user| user.name).collect();
        followed.difference(&names).for_each(|deleted| self.quotas.forget(deleted));
        *followed = names;
        Ok(())
    }
}
