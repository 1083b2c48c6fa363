//! Logs the calls that a right or a limit refuses, so that no front end has to.
//!
//! The checks of rights log where they refuse. The limits lie deeper, so each call logs them from its result.

use std::fmt::Display;

use narad_security::{Access, refusals};

use super::Session;
use crate::BrokerError;

impl Session {
    /// Logs that a right or a limit of your front end has refused a request of this caller. The session logs its own.
    ///
    /// `refusal` is a short name, such as `members`. The log takes a few lines a minute for each user and name, and
    /// counts the others. `cause` is cut to 512 bytes. It must have no password, key or payload.
    pub fn log_refusal(&self, refusal: &'static str, cause: impl Display) {
        if self.is_quiet {
            return;
        }
        let is_known = self.caller.name().is_some() || self.parts.users.access != Access::Users;
        let user = is_known.then(|| self.identity());
        let address = Some(self.address).filter(|address| !address.is_unspecified());
        refusals::log(user.as_ref(), address, refusal, &cause);
    }

    /// Returns a session that logs no refusals. Use it for a list that leaves out what the caller may not see.
    #[must_use]
    pub fn quiet(&self) -> Self {
        Self { is_quiet: true, ..self.clone() }
    }

    /// Logs that the caller lacks a right, and returns the error.
    pub(crate) fn forbid(&self, right: &'static str, reason: impl Into<String>) -> BrokerError {
        let reason: String = reason.into();
        self.log_refusal(right, &reason);
        BrokerError::forbidden(reason)
    }

    /// Returns `error`, and logs it if a limit is its cause.
    pub(super) fn logged(&self, error: impl Into<BrokerError>) -> BrokerError {
        let error = error.into();
        if let Some((limit, cause)) = error.limit() {
            self.log_refusal(limit, cause);
        }
        error
    }

    /// Like [`logged`](Self::logged), for a write to `topic`.
    pub(super) fn logged_in(&self, topic: &str, error: BrokerError) -> BrokerError {
        if let Some((limit, cause)) = error.limit() {
            self.log_refusal(limit, format_args!("a write to {topic}: {cause}"));
        }
        error
    }
}
