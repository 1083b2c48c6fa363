//! Records each change that a session makes in the audit log.

use narad_security::audit::Change;

use super::Session;
use crate::{BrokerError, tasks::run_to_completion};

impl Session {
    /// Runs a change, and records its outcome in the log and in the audit topic, if there is one. Both finish even if
    /// the client disconnects.
    pub(super) async fn audited<T, F>(
        &self,
        change: Change,
        run: impl FnOnce(Self) -> F,
    ) -> Result<T, BrokerError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, BrokerError>> + Send + 'static,
    {
        self.audited_with(change, |change, _| change, run).await
    }

    /// Like [`audited`](Self::audited), and `describe` adds details from the result of a change that succeeded.
    pub(super) async fn audited_with<T, F>(
        &self,
        change: Change,
        describe: fn(Change, &T) -> Change,
        run: impl FnOnce(Self) -> F,
    ) -> Result<T, BrokerError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, BrokerError>> + Send + 'static,
    {
        // Boxed: these futures are large.
        let (session, run) = (self.clone(), Box::pin(run(self.clone())));
        run_to_completion(async move {
            let outcome = run.await;
            let change = match &outcome {
                Ok(result) => describe(change, result),
                Err(_) => change,
            };
            session
                .parts
                .audit_log
                .record(change, &session.caller, session.address, outcome.as_ref().err())
                .await;
            outcome
        })
        .await
    }

    /// Records `checked` if it is a refusal. Used for the checks that a front end makes before it requests a change.
    pub(crate) async fn audit_refusal<T: Send + 'static>(
        &self,
        change: Change,
        checked: Result<T, BrokerError>,
    ) -> Result<T, BrokerError> {
        match checked {
            refused @ Err(BrokerError::Forbidden(_)) => self.audited(change, |_| async { refused }).await,
            other => other,
        }
    }
}
