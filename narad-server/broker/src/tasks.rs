//! Runs work to completion even if its caller disconnects.

use tracing::{Instrument, Span};

use crate::BrokerError;

/// Runs blocking work off the executor, to completion even if the caller disconnects.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, BrokerError> {
    let span = Span::current();
    tokio::task::spawn_blocking(move || span.in_scope(work)).await.map_err(|_| BrokerError::Stopped)
}

/// Runs `work` to completion even if the caller disconnects, so that no change is left half done.
pub(crate) async fn run_to_completion<T: Send + 'static>(
    work: impl Future<Output = Result<T, BrokerError>> + Send + 'static,
) -> Result<T, BrokerError> {
    // The log lines of `work`, and what it does in the engine, belong to the caller's trace.
    tokio::spawn(work.in_current_span()).await.map_err(|_| BrokerError::Stopped)?
}
