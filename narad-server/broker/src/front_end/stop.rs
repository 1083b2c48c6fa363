//! Tells front ends that the server shuts down.

use tokio::{sync::watch, time::Instant};

/// Tells a front end when the server shuts down. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Stop(watch::Receiver<Option<Instant>>);

/// Signals the shutdown to every [`Stop`] that it created. If it is dropped first, they never see a shutdown.
#[derive(Debug)]
pub struct Stopper(watch::Sender<Option<Instant>>);

impl Stop {
    /// Returns true once the shutdown has begun.
    pub fn has_begun(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Waits for the shutdown. Returns its deadline: requests that are not finished by then are cut off.
    pub async fn begun(&self) -> Instant {
        let mut deadline = self.0.clone();
        if let Ok(deadline) = deadline.wait_for(Option::is_some).await
            && let Some(deadline) = *deadline
        {
            return deadline;
        }
        std::future::pending().await
    }
}

impl Default for Stopper {
    fn default() -> Self {
        Self(watch::Sender::new(None))
    }
}

impl Stopper {
    /// Returns a `Stop` for a front end.
    pub fn stop(&self) -> Stop {
        Stop(self.0.subscribe())
    }

    /// Begins the shutdown. Requests may finish until `deadline`.
    pub fn begin(&self, deadline: Instant) {
        self.0.send_replace(Some(deadline));
    }
}
