//! Keeps the quotas of users and root's password file in step with the metadata.

use std::{collections::HashMap, sync::Arc};

use narad_meta::MetaError;

use super::Users;

impl Users {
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
