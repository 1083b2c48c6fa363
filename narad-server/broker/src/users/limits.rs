//! Changes the limits of users, and keeps their quotas and root's password file in step with the metadata.

use std::{collections::HashMap, sync::Arc};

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

    /// Gives the quotas the limits that the metadata have now, and forgets deleted users and root's former password.
    pub(crate) async fn catch_up(&self) -> Result<(), MetaError> {
        let mut followed = self.followed.lock().await;
        let users = self.meta.users().await?;
        let users: HashMap<_, _> = users.into_iter().map(|user| (Arc::clone(&user.name), user)).collect();
        for before in followed.values() {
            match users.get(&before.name).filter(|now| now.created_at_ms == before.created_at_ms) {
                None => self.quotas.forget(&before.name),
                Some(now) if now.root && now.password != before.password => {
                    self.forget_generated_password().await
                }
                Some(_) => {}
            }
        }
        users.values().for_each(|user| self.quotas.set_limits(&user.name, &user.limits));
        *followed = users;
        Ok(())
    }
}
