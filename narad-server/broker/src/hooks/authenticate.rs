//! `Authenticate`: lets in users that the broker does not store.

use narad_core::{plugin::PluginError, units::secret::Secret};
use narad_meta::Grant;

/// What a client shows to log in.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Credentials<'a> {
    /// A name and a password, as in HTTP's `Basic`.
    Password {
        /// The name, as the client sent it. It can be any text.
        name: &'a str,
        /// The password. It can be empty.
        password: &'a Secret,
    },
    /// A token, as in HTTP's `Bearer`.
    Token(&'a Secret),
}

/// A user that an [authenticator](Authenticate) has let in.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExternalUser {
    /// Its name: 1 to 255 bytes, without control characters. The broker puts `external:` before it.
    pub name: String,
    /// What it may do.
    pub grants: Vec<Grant>,
    /// The most bytes that it produces in a second, and the most that it consumes. 0 means no limit.
    pub max_bytes_per_second: u64,
    /// The most messages in a second, counted like the bytes.
    pub max_messages_per_second: u64,
    /// The most topics that it owns. 0 means no limit.
    pub max_topics: u64,
}

impl ExternalUser {
    /// Creates a user without limits.
    pub fn new(name: impl Into<String>, grants: Vec<Grant>) -> Self {
        Self { name: name.into(), grants, max_bytes_per_second: 0, max_messages_per_second: 0, max_topics: 0 }
    }
}

/// Decides who a client is and what it may do, for credentials that are not those of a stored user.
///
/// Without an authenticator, only stored users log in.
///
/// # Contract
/// 1. Stored users come first. The authenticator never gets the password for a stored user's name, or a token that
///    begins with `narad_`. So `admin` can log in while it fails. It gets all other passwords and tokens of each front
///    end, but no access keys of SQS. While security is off, it is not asked.
/// 2. `Ok(None)` means that the credentials are wrong: HTTP answers 401. `Err` means that it cannot tell: HTTP answers
///    503, and only the log has the error. A panic, more than 5 s, and a name or a grant that is not valid count as `Err`.
/// 3. The broker keeps no answer. It asks for each request, also on the same connection. It asks again if a request or
///    a front end [renews](crate::Broker::renew) a login that is more than a second old. So a slow authenticator needs
///    a cache of its own, and credentials must work more than once.
/// 4. The broker locks nobody out for wrong credentials of this kind. If they can be guessed, limit the tries.
/// 5. A name always means the same user, with the same limits. As `external:NAME`, that user owns topics, counts against
///    quotas and appears in the audit log. It is never root, and never the stored user `NAME`.
/// 6. In a cluster, only the node that takes a request asks. The leader checks a change against the grants of that answer.
/// 7. Many calls run at once, in tasks of tokio. A call does not block, and can be dropped at any `await`.
///
/// # Example
///
/// ```
/// use std::collections::HashMap;
/// use narad_broker::{Action, Grant, hooks::{Authenticate, Credentials, ExternalUser}};
/// use narad_core::plugin::PluginError;
///
/// /// The team that each token belongs to.
/// struct Teams(HashMap<Vec<u8>, String>);
///
/// impl Authenticate for Teams {
///     async fn authenticate(&self, credentials: Credentials<'_>) -> Result<Option<ExternalUser>, PluginError> {
///         let Credentials::Token(token) = credentials else { return Ok(None) };
///         let Some(team) = self.0.get(token.expose()) else { return Ok(None) };
///         let grant = Grant { action: Action::Produce, patterns: vec![format!("{team}-*")] };
///         Ok(Some(ExternalUser::new(team, vec![grant])))
///     }
/// }
/// ```
///
/// # The usual mistake
///
/// Returning `Ok(None)` while the service that knows the users is away. Clients give up at a 401, and retry at a 503.
pub trait Authenticate: Send + Sync + 'static {
    /// Returns the user that has these credentials, or `None` if they are wrong.
    ///
    /// # Errors
    /// The credentials cannot be checked now. The error is logged, so it must not contain them.
    fn authenticate(
        &self,
        credentials: Credentials<'_>,
    ) -> impl Future<Output = Result<Option<ExternalUser>, PluginError>> + Send;
}
