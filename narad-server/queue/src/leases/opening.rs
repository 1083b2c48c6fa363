//! Lets consumers wait while a partition is opened.

use narad_core::{Error, internal::trace::step};
use tokio::sync::watch;

/// A running or finished attempt to open a partition.
#[derive(Debug, Clone)]
pub(super) struct Opening(watch::Receiver<Option<Result<(), Error>>>);

impl Opening {
    /// Starts an attempt. It ends when the returned function is called with the result, or is dropped.
    pub(super) fn begin() -> (impl FnOnce(Result<(), Error>) + Send, Self) {
        let (end, ending) = watch::channel(None);
        let tell = move |outcome| {
            end.send_replace(Some(outcome));
        };
        (tell, Self(ending))
    }

    /// Waits for the result. Dropping the future leaves the open running.
    ///
    /// # Errors
    /// The reason why the partition could not be opened.
    pub(super) async fn ended(mut self) -> Result<(), Error> {
        let _step = step("open.wait");
        match self.0.wait_for(Option::is_some).await {
            Ok(outcome) => outcome.clone().unwrap_or(Ok(())),
            // The task panicked in a plugin; the panic was logged where it was caught.
            Err(_) => Err(Error::Closed),
        }
    }

    /// Returns true until the result is known.
    pub(super) fn is_running(&self) -> bool {
        self.0.has_changed().is_ok()
    }
}
