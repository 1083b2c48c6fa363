//! Records each change that a session makes in the audit log.

use super::Session;
use crate::{BrokerError, Message, security::audit::Change, tasks::run_to_completion, users::limits::Payer};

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
            match &outcome {
                Ok(result) => session.record(describe(change, result), None).await,
                Err(error) => session.record(change, Some(error)).await,
            }
            outcome
        })
        .await
    }

    /// Records `checked` if it is a refusal. Used for the checks that a front end makes before it requests a change.
    pub(super) async fn audit_refusal<T: Send + 'static>(
        &self,
        change: Change,
        checked: Result<T, BrokerError>,
    ) -> Result<T, BrokerError> {
        match checked {
            refused @ Err(BrokerError::Forbidden(_)) => self.audited(change, |_| async { refused }).await,
            other => other,
        }
    }

    async fn record(&self, change: Change, error: Option<&BrokerError>) {
        let error = error.map(ToString::to_string);
        let line = change.log(self.broker.now(), &self.caller, self.address, error.as_deref());
        let Some(topic) = &self.broker.0.audit_topic else { return };
        if error.is_some()
            && !self.broker.0.audited_refusals.admits(self.broker.0.runtime.clock().monotonic())
        {
            return tracing::warn!(
                topic,
                "too many refused changes for the audit topic; some are only in this log"
            );
        }
        let message = Message { payload: line.into(), ..Message::default() };
        if let Err(error) = self.broker.produce_unchecked(topic, message, None, Payer::Broker).await {
            tracing::warn!(topic, %error, "the audit topic does not take a message; the change is only in this log");
        }
    }
}
