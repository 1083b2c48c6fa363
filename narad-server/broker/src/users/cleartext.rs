//! Refuses passwords and tokens that cross the network in clear.
//!
//! The listener marks the task of such a connection. So the rule holds for each front end, without any code in it.

use crate::BrokerError;

tokio::task_local! {
    static IN_CLEAR: ();
}

/// Runs the task of a connection on which every login fails.
pub(crate) fn without_logins<F: Future>(connection: F) -> impl Future<Output = F::Output> {
    IN_CLEAR.scope((), connection)
}

/// Fails in a task of [`without_logins`].
pub(crate) fn check_login() -> Result<(), BrokerError> {
    if IN_CLEAR.try_with(|_| ()).is_err() {
        return Ok(());
    }
    tracing::warn!(
        "a login from another machine was refused, because it has no TLS: set http.tls_cert_file and http.tls_key_file, or \
         security.allow_cleartext"
    );
    Err(BrokerError::forbidden(
        "the broker takes no password or token from another machine without TLS; its operator can set http.tls_cert_file \
         and http.tls_key_file, or security.allow_cleartext",
    ))
}
