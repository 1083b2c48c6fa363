//! Authenticates users, and creates, lists, changes and deletes them for authorized callers.

use std::{path::PathBuf, sync::Arc};

use narad_core::units::secret::{MAX_PASSWORD_BYTES, Secret};
use narad_meta::{Action, GivenUserLimits, Grant, User, UserChange, UserName};

use crate::{
    Broker, BrokerError,
    security::{Access, Caller, check_grants, generate_password},
    tasks::blocking,
};

/// The name of the root user, which the first start creates.
const ROOT: &str = "admin";

/// A user to be created.
#[derive(Debug, Clone)]
pub struct NewUser {
    /// The name: 1 to 64 of `A-Z a-z 0-9 . _ -`.
    pub name: String,
    /// The password: 1 to 72 bytes.
    pub password: Secret,
    /// What it may do.
    pub grants: Vec<Grant>,
    /// How much it may produce, consume and store.
    pub limits: GivenUserLimits,
}

impl Broker {
    /// Returns the user `name` if the password is correct: see [`Authenticator`](crate::security::Authenticator).
    ///
    /// # Errors
    /// `Throttled`, `TooManyLogins`; a failure of the metastore.
    pub async fn authenticate(&self, name: &str, password: &Secret) -> Result<Option<Caller>, BrokerError> {
        Ok(self.0.authenticator.verify(name, password).await?.map(Caller::user))
    }

    /// Returns the caller with its current rights, or `None` if its login is no longer valid.
    ///
    /// # Errors
    /// A failure of the metastore.
    pub async fn renew(&self, caller: &Caller) -> Result<Option<Caller>, BrokerError> {
        Ok(self.0.authenticator.renew(caller).await?)
    }

    /// Returns which callers may use this broker.
    pub fn access(&self) -> Access {
        self.0.access
    }

    /// Returns the caller for a client without a password. That caller may do everything. `None` if security is on: the
    /// client must [authenticate](Self::authenticate).
    pub fn guest(&self) -> Option<Caller> {
        (self.0.access != Access::Users).then(Caller::anybody)
    }

    /// Returns how many passwords were hashed since the start.
    pub fn password_hashes(&self) -> u64 {
        self.0.authenticator.hashes()
    }

    /// Creates the root user if it does not exist, with `password` or a generated one. Returns the password if it was
    /// generated. It is then also synced to a [file](Self::password_file) before the user is stored, so a crash never
    /// loses it.
    ///
    /// # Errors
    /// `Invalid` for a password that is empty or too long; a failure of the disk or the metastore.
    pub async fn seed_root(&self, password: Option<Secret>) -> Result<Option<Secret>, BrokerError> {
        let meta = self.0.catalog.meta();
        let users = meta.users().await?;
        if users.iter().any(|user| user.root) {
            tracing::info!(users = users.len(), "security is on");
            return Ok(None);
        }
        let generated = password.is_none().then(generate_password);
        let Some(password) = password.or_else(|| generated.clone()) else { return Ok(None) };
        check_password("NARAD_ADMIN_PASSWORD", &password)?;
        let (file, to_store) = (self.0.password_file.clone(), generated.clone());
        let path = file.path();
        let written = blocking(move || match to_store {
            Some(password) => file.store(&password),
            // An interrupted first start may have left a file with a password that was never set.
            None => file.remove(),
        });
        written.await?.map_err(|error| narad_core::Error::io("write", path, error))?;
        let mut root = self.record(user_name(ROOT)?, password).await?;
        root.root = true;
        meta.create_user(root).await?;
        tracing::info!(user = ROOT, users = users.len() + 1, "security is on; the first user was made");
        Ok(generated)
    }

    /// Returns the file with the generated password of the root user. `None` once the password was changed.
    pub async fn password_file(&self) -> Option<PathBuf> {
        let file = self.0.password_file.clone();
        blocking(move || file.exists().then(|| file.path())).await.ok().flatten()
    }

    /// Creates a user.
    ///
    /// # Errors
    /// `Forbidden` unless `caller` is an admin, and root when `admin` is among the grants; `Invalid`; `UserExists`.
    pub(crate) async fn create_user_as(&self, caller: &Caller, new: NewUser) -> Result<User, BrokerError> {
        admins_only(caller)?;
        let name = user_name(&new.name)?;
        check_password("password", &new.password)?;
        may_give(caller, &new.grants)?;
        if new.name == ROOT {
            // The name is reserved for root, also while security is off and root does not exist yet.
            return Err(BrokerError::UserExists(new.name));
        }
        let mut user = self.record(name, new.password).await?;
        user.grants = new.grants;
        user.limits.set(new.limits);
        let broker = self.clone();
        self.change(async move {
            let user = broker.0.catalog.meta().create_user(user).await?;
            broker.0.user_quotas.set_limits(&user.name, &user.limits);
            Ok(user)
        })
        .await
    }

    /// Every user, in name order.
    ///
    /// # Errors
    /// `Forbidden` unless `caller` is an admin.
    pub(crate) async fn users_as(&self, caller: &Caller) -> Result<Vec<User>, BrokerError> {
        admins_only(caller)?;
        Ok(self.0.catalog.meta().users().await?)
    }

    /// The user `name`.
    ///
    /// # Errors
    /// `Forbidden` unless `caller` is an admin; `NoUser`.
    pub(crate) async fn user_as(&self, caller: &Caller, name: &str) -> Result<User, BrokerError> {
        admins_only(caller)?;
        self.existing(name).await
    }

    /// Replaces the grants of a user. They apply from the user's next request.
    ///
    /// # Errors
    /// `Forbidden` unless `caller` is an admin. Also for the caller's own grants, for those of root, and for `admin`
    /// unless `caller` is root.
    pub(crate) async fn set_grants_as(
        &self,
        caller: &Caller,
        name: &str,
        grants: Vec<Grant>,
    ) -> Result<User, BrokerError> {
        admins_only(caller)?;
        if caller.is(name) {
            return Err(forbidden("you cannot change your own grants"));
        }
        may_give(caller, &grants)?;
        if self.existing(name).await?.root {
            return Err(forbidden("root needs no grants"));
        }
        let (broker, name) = (self.clone(), name.to_owned());
        self.change(async move {
            let change =
                UserChange { grants: Some(grants), updated_at_ms: broker.now(), ..UserChange::default() };
            Ok(broker.0.catalog.meta().update_user(&name, change).await?)
        })
        .await
    }

    /// Sets a new password for a user. It applies from the user's next request. A non-admin caller can change only its
    /// own password, and has to give `current`. So does a caller that logged in with a token of the same user.
    ///
    /// # Errors
    /// `Forbidden` for another user's password unless `caller` is an admin, for root's unless `caller` is root, and if
    /// `current` is wrong or required but missing; `Throttled`; `Invalid`; `NoUser`; `UserChanged`.
    pub(crate) async fn set_password_as(
        &self,
        caller: &Caller,
        name: &str,
        new: Secret,
        current: Option<Secret>,
    ) -> Result<(), BrokerError> {
        if !caller.is(name) {
            admins_only(caller)?;
        }
        check_password("new_password", &new)?;
        let user = self.existing(name).await?;
        if user.root && !caller.is_root() {
            return Err(forbidden("only root changes its password"));
        }
        if !caller.is(name) {
            check_may_let_in(caller, &user)?;
        }
        let must_confirm = !caller.is_admin() || (caller.is(name) && caller.has_token());
        if current.is_none() && must_confirm {
            return Err(forbidden("current_password: required to change your own password"));
        }
        let if_password = current.is_some().then(|| user.password.clone());
        if let Some(current) = current
            && self.authenticate(name, &current).await?.is_none()
        {
            return Err(forbidden("current_password: wrong password"));
        }
        let password = Some(self.0.authenticator.hash(new.clone()).await?);
        let (broker, name) = (self.clone(), name.to_owned());
        self.change(async move {
            let updated_at_ms = broker.now();
            let change = UserChange { password, if_password, updated_at_ms, ..UserChange::default() };
            let user = broker.0.catalog.meta().update_user(&name, change).await?;
            broker.0.authenticator.changed(&user, &new);
            if user.root {
                broker.forget_generated_password().await;
            }
            Ok(())
        })
        .await
    }

    /// Deletes a user. Its topics stay, without an owner.
    ///
    /// # Errors
    /// `Forbidden` unless `caller` is an admin, and always for root and for the caller itself; `NoUser`.
    pub(crate) async fn delete_user_as(&self, caller: &Caller, name: &str) -> Result<(), BrokerError> {
        admins_only(caller)?;
        if caller.is(name) {
            return Err(forbidden("you cannot delete yourself"));
        }
        if self.existing(name).await?.root {
            return Err(forbidden("root cannot be deleted"));
        }
        let (broker, name) = (self.clone(), name.to_owned());
        self.change(async move {
            broker.0.catalog.meta().delete_user(&name).await?;
            broker.0.user_quotas.forget(&name);
            Ok(())
        })
        .await
    }

    /// Removes the file with the generated password, which is not valid any more.
    async fn forget_generated_password(&self) {
        let file = self.0.password_file.clone();
        let path = file.path();
        if let Ok(Err(error)) = blocking(move || file.remove()).await {
            tracing::warn!(path = %path.display(), %error, "the file with the former password could not be removed");
        }
    }

    pub(crate) async fn existing(&self, name: &str) -> Result<User, BrokerError> {
        user_name(name)?;
        let found = self.0.catalog.meta().user(name).await?;
        found.ok_or_else(|| BrokerError::NoUser(name.to_owned()))
    }

    async fn record(&self, name: UserName, password: Secret) -> Result<User, BrokerError> {
        Ok(User::new(name, self.0.authenticator.hash(password).await?, self.now()))
    }

    pub(crate) fn now(&self) -> i64 {
        self.0.runtime.clock().unix_ms()
    }
}

pub(crate) fn forbidden(reason: impl Into<Arc<str>>) -> BrokerError {
    BrokerError::Forbidden(reason.into())
}

/// Refuses callers that are not admins.
pub(crate) fn admins_only(caller: &Caller) -> Result<(), BrokerError> {
    if caller.is_admin() { Ok(()) } else { Err(forbidden("this needs the grant admin")) }
}

/// Checks that the grants are valid and that `caller` may give them.
fn may_give(caller: &Caller, grants: &[Grant]) -> Result<(), BrokerError> {
    check_grants(grants).map_err(|error| BrokerError::invalid("grants", error.to_string()))?;
    let gives_admin = has_admin(grants);
    if gives_admin && !caller.is_root() {
        return Err(forbidden("only root grants admin"));
    }
    if gives_admin && caller.has_token() {
        return Err(forbidden("a token cannot grant admin: log in with the password"));
    }
    Ok(())
}

/// Stops a caller that logged in with a token from creating a password or token for itself or for an admin. The token
/// may have leaked, and must not yield another way to log in.
pub(crate) fn check_may_let_in(caller: &Caller, user: &User) -> Result<(), BrokerError> {
    let is_admin = user.root || has_admin(&user.grants);
    if caller.has_token() && (is_admin || caller.is(&user.name)) {
        let reason = "log in with the password, not a token, to set a password or create a token for yourself or an admin";
        return Err(forbidden(reason));
    }
    Ok(())
}

fn has_admin(grants: &[Grant]) -> bool {
    grants.iter().any(|grant| grant.action == Action::Admin)
}

fn user_name(text: &str) -> Result<UserName, BrokerError> {
    UserName::new(text).map_err(|error| BrokerError::invalid("username", error.to_string()))
}

fn check_password(name: &'static str, password: &Secret) -> Result<(), BrokerError> {
    let bytes = password.expose().len();
    if (1..=MAX_PASSWORD_BYTES).contains(&bytes) {
        return Ok(());
    }
    Err(BrokerError::invalid(name, format!("1 to {MAX_PASSWORD_BYTES} bytes, not {bytes}")))
}
