//! Tells front ends that the server shuts down.

use std::{
    future::poll_fn,
    pin::pin,
    task::{Poll, Waker},
};

use tokio::{sync::watch, task::unconstrained, time::Instant};

/// Tells a front end when the server shuts down. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Stop(watch::Receiver<Option<Instant>>);

/// Signals the shutdown to every [`Stop`] that it created. If it is dropped first, they never see a shutdown.
#[derive(Debug)]
pub struct Stopper(watch::Sender<Option<Instant>>);

impl Stop {
    /// Returns true once the shutdown has begun.
    pub fn has_begun(&self) -> bool {
        // Each request asks, and `borrow` takes a lock that all of them share.
        !matches!(self.0.has_changed(), Ok(false)) && self.0.borrow().is_some()
    }

    /// Waits for the shutdown. Returns its deadline: requests that are not finished by then are cut off.
    pub async fn begun(&self) -> Instant {
        let mut deadline = self.0.clone();
        // Unconstrained, so that `Pending` always means that the channel has the waker.
        let mut waiting = pin!(unconstrained(async move { *deadline.wait_for(Option::is_some).await.ok()? }));
        let mut registered: Option<Waker> = None;
        let changed = poll_fn(|cx| {
            // Each event of a connection polls this future, and polling `waiting` takes a lock that all of them share.
            let is_registered = registered.as_ref().is_some_and(|waker| waker.will_wake(cx.waker()));
            if is_registered && matches!(self.0.has_changed(), Ok(false)) {
                return Poll::Pending;
            }
            registered = Some(cx.waker().clone());
            waiting.as_mut().poll(cx)
        });
        if let Some(deadline) = changed.await {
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
        let mut deadline = self.0.subscribe();
        // `has_begun` looks only at a deadline that counts as unseen.
        if deadline.borrow().is_some() {
            deadline.mark_changed();
        }
        Stop(deadline)
    }

    /// Begins the shutdown. Requests may finish until `deadline`.
    pub fn begin(&self, deadline: Instant) {
        self.0.send_replace(Some(deadline));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stop_sees_the_shutdown_and_a_dropped_stopper_is_none() {
        let stopper = Stopper::default();
        let early = stopper.stop();
        assert!(!early.has_begun());

        stopper.begin(Instant::now());
        let late = stopper.stop();
        let all = [late.clone(), late, early];

        assert!(all.iter().all(Stop::has_begun));
        drop(stopper);
        assert!(all.iter().all(Stop::has_begun));
        let orphan = Stopper::default().stop();
        assert!(!orphan.has_begun());
    }
}
