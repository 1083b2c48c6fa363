//! The session's calls to read and change users.

use narad_core::units::secret::Secret;
use narad_meta::{GivenUserLimits, Grant, User};
use narad_security::{audit::Change, check_grants};

use super::{Session, requests::Request};
use crate::{
    BrokerError,
    users::{NewUser, check_password, has_admin},
};

impl Session {
    /// Creates a user.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin, and root when `admin` is among the grants; `Invalid`; `UserExists`.
    pub async fn create_user(&self, new: NewUser) -> Result<User, BrokerError> {
        let change =
            Change::new("user.create", &new.name).with("grants", &new.grants).with_fields(new.limits);
        self.audited(change, |session| async move {
            session.check_admin()?;
            new.check()?;
            session.check_may_give(&new.grants)?;
            let user = session.parts.users.prepare(&session.caller, new).await?;
            session.submit(Request::CreateUser(user)).await
        })
        .await
    }

    /// Every user, in name order.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin.
    pub async fn users(&self) -> Result<Vec<User>, BrokerError> {
        self.check_admin()?;
        self.parts.users.all().await
    }

    /// The user `name`.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin; `NoUser`.
    pub async fn user(&self, name: &str) -> Result<User, BrokerError> {
        self.check_admin()?;
        self.parts.users.get(name).await
    }

    /// Changes the limits of a user. They apply from the user's next request.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin, and always for root; `Invalid` if nothing would change; `NoUser`.
    pub async fn set_limits(&self, name: &str, limits: GivenUserLimits) -> Result<User, BrokerError> {
        let change = Change::new("user.set_limits", name).with_fields(limits);
        self.change(change, Request::SetLimits { user: name.to_owned(), limits }).await
    }

    /// Replaces the grants of a user. They apply from the user's next request. A new admin loses its keys for SCRAM,
    /// unless they are sealed.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin. Also for the caller's own grants, for those of root, and for `admin`
    /// unless the caller is root.
    pub async fn set_grants(&self, name: &str, grants: Vec<Grant>) -> Result<User, BrokerError> {
        self.replace_grants(name, None, grants).await
    }

    /// Like [`set_grants`](Self::set_grants). With `base`, the user must still have those grants, so that an edit of an
    /// earlier state undoes no other change.
    ///
    /// # Errors
    /// As [`set_grants`](Self::set_grants); `UserChanged`.
    pub async fn replace_grants(
        &self,
        name: &str,
        base: Option<Vec<Grant>>,
        grants: Vec<Grant>,
    ) -> Result<User, BrokerError> {
        let change = Change::new("user.set_grants", name).with("grants", &grants);
        self.change(change, Request::SetGrants { user: name.to_owned(), grants, base }).await
    }

    /// Sets a new password for a user. It applies from the user's next request. A non-admin caller can change only its
    /// own password, and has to give `current`. So does a caller that logged in with a token of the same user.
    ///
    /// # Errors
    /// `Forbidden` for another user's password unless the caller is an admin, for root's unless the caller is root, and
    /// if `current` is wrong or required but missing; `Throttled`; `Invalid`; `NoUser`; `UserChanged`.
    pub async fn set_password(
        &self,
        name: &str,
        new: Secret,
        current: Option<Secret>,
    ) -> Result<(), BrokerError> {
        self.replace_password(name, new, current, false).await
    }

    /// Like [`set_password`](Self::set_password), but the password gets keys for SCRAM in any case. If the broker has no
    /// `access_key_secret` to seal them with, they make the password much cheaper to guess from a backup.
    ///
    /// # Errors
    /// As [`set_password`](Self::set_password).
    pub async fn set_password_with_scram(
        &self,
        name: &str,
        new: Secret,
        current: Option<Secret>,
    ) -> Result<(), BrokerError> {
        self.replace_password(name, new, current, true).await
    }

    async fn replace_password(
        &self,
        name: &str,
        new: Secret,
        current: Option<Secret>,
        asks_for_scram: bool,
    ) -> Result<(), BrokerError> {
        let change = Change::new("user.set_password", name).with("scram", asks_for_scram.then_some(true));
        let name = name.to_owned();
        self.audited(change, |session| async move {
            let users = &session.parts.users;
            session.check_self_or_admin(&name)?;
            check_password("new_password", &new)?;
            let user = session.password_owner(&name, current.is_some()).await?;
            let password =
                users.prepare_password(&session.caller, user, &new, current, asks_for_scram).await?;
            let user = session.submit(Request::SetPassword { user: name, password }).await?;
            users.authenticator.changed(&user, &new);
            Ok(())
        })
        .await
    }

    /// Deletes a user. Its topics stay, without an owner.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin, and always for root and for the caller itself; `NoUser`.
    pub async fn delete_user(&self, name: &str) -> Result<(), BrokerError> {
        self.change(Change::new("user.delete", name), Request::DeleteUser(name.to_owned())).await
    }

    /// Returns the user `name`, if the caller may set its password. `is_confirmed` is true if it gives the current one.
    pub(super) async fn password_owner(&self, name: &str, is_confirmed: bool) -> Result<User, BrokerError> {
        let caller = &self.caller;
        self.check_self_or_admin(name)?;
        let user = self.parts.users.get(name).await?;
        forbid_if(user.root && !caller.is_root(), "only root changes its password")?;
        if !caller.is(name) {
            self.check_may_let_in(&user)?;
        }
        let must_confirm = !caller.is_admin() || (caller.is(name) && caller.has_token());
        forbid_if(must_confirm && !is_confirmed, "current_password: required to change your own password")?;
        Ok(user)
    }

    /// Checks that the grants are valid and that the caller may give them.
    pub(super) fn check_may_give(&self, grants: &[Grant]) -> Result<(), BrokerError> {
        check_grants(grants).map_err(|error| BrokerError::invalid("grants", error.to_string()))?;
        let gives_admin = has_admin(grants);
        forbid_if(gives_admin && !self.caller.is_root(), "only root grants admin")?;
        forbid_if(
            gives_admin && self.caller.has_token(),
            "a token cannot grant admin: log in with the password",
        )
    }

    /// Stops a caller that logged in with a token from creating a password or token for itself or for an admin. The
    /// token may have leaked, and must not yield another way to log in.
    pub(super) fn check_may_let_in(&self, user: &User) -> Result<(), BrokerError> {
        let is_admin = user.root || has_admin(&user.grants);
        forbid_if(
            self.caller.has_token() && (is_admin || self.caller.is(&user.name)),
            "log in with the password, not a token, to set a password or create a token for yourself or an admin",
        )
    }

    /// Refuses callers that are neither the user `name` nor an admin.
    pub(super) fn check_self_or_admin(&self, name: &str) -> Result<(), BrokerError> {
        if self.caller.is(name) { Ok(()) } else { self.check_admin() }
    }
}

pub(super) fn forbid_if(is_forbidden: bool, reason: &str) -> Result<(), BrokerError> {
    if is_forbidden { Err(BrokerError::forbidden(reason)) } else { Ok(()) }
}
