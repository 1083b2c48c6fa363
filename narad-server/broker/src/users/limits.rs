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
        let (seen, followed) = &mut *self.followed.lock().await;
        let (changed, now) = self.meta.since(*seen);
        let mut users = HashMap::new();
        if let Some(changed) = changed {
            for name in changed.users() {
                users.insert(Arc::clone(name), self.meta.user(name).await?);
            }
        } else {
            users.extend(followed.keys().map(|name| (Arc::clone(name), None)));
            users.extend(
                self.meta.users().await?.into_iter().map(|user| (Arc::clone(&user.name), Some(user))),
            );
        }
        for (name, user) in users {
            if let Some(before) = followed.get(&name) {
                match user.as_ref().filter(|user| user.created_at_ms == before.created_at_ms) {
                    None => self.quotas.forget(&name),
                    Some(user) if user.root && user.password != before.password => {
                        self.forget_generated_password().await
                    }
                    Some(_) => {}
                }
            }
            match user {
                Some(user) => {
                    self.quotas.set_limits(&name, &user.limits);
                    followed.insert(name, user)
                }
                None => followed.remove(&name),
            };
        }
        *seen = now;
        Ok(())
    }
}
