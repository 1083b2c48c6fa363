//! Tells front ends that the server shuts down.

use std::{
    future::poll_fn,
    pin::pin,
    task::{Poll, Waker},
};

use tokio::{sync::watch, task::unconstrained, time::Instant};

/// Tells a front end when the server shuts down. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Stop(watch::Receiver<Stage>);

/// Signals the shutdown to every [`Stop`] that it created. If it is dropped first, they never see a shutdown.
#[derive(Debug)]
pub struct Stopper(watch::Sender<Stage>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Serving,
    Announced,
    /// Requests may finish until this time.
    Begun(Instant),
}

impl Stage {
    fn deadline(self) -> Option<Instant> {
        match self {
            Self::Begun(deadline) => Some(deadline),
            Self::Serving | Self::Announced => None,
        }
    }
}

impl Stop {
    /// Returns true once a shutdown is announced, or has begun. Serve as usual, but tell clients not to keep their
    /// connections: a load balancer can send only new ones elsewhere.
    pub fn is_announced(&self) -> bool {
        self.stage() != Stage::Serving
    }

    /// Returns true once the shutdown has begun.
    pub fn has_begun(&self) -> bool {
        self.stage().deadline().is_some()
    }

    fn stage(&self) -> Stage {
        // Each request asks, and `borrow` takes a lock that all of them share.
        if matches!(self.0.has_changed(), Ok(false)) { Stage::Serving } else { *self.0.borrow() }
    }

    /// Waits for the shutdown. Returns its deadline: requests that are not finished by then are cut off.
    pub async fn begun(&self) -> Instant {
        let mut stage = self.0.clone();
        // Unconstrained, so that `Pending` always means that the channel has the waker.
        let mut waiting = pin!(unconstrained(async move {
            stage.wait_for(|stage| stage.deadline().is_some()).await.ok()?.deadline()
        }));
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
        Self(watch::Sender::new(Stage::Serving))
    }
}

impl Stopper {
    /// Returns a `Stop` for a front end.
    pub fn stop(&self) -> Stop {
        let mut stage = self.0.subscribe();
        // A `Stop` looks only at a stage that counts as unseen.
        if *stage.borrow() != Stage::Serving {
            stage.mark_changed();
        }
        Stop(stage)
    }

    /// Announces the shutdown, unless it has begun: see [`Stop::is_announced`].
    pub fn announce(&self) {
        self.0.send_modify(|stage| *stage = stage.deadline().map_or(Stage::Announced, Stage::Begun));
    }

    /// Begins the shutdown. Requests may finish until `deadline`.
    pub fn begin(&self, deadline: Instant) {
        self.0.send_replace(Stage::Begun(deadline));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stop_sees_the_shutdown_and_a_dropped_stopper_is_none() {
        let stopper = Stopper::default();
        let early = stopper.stop();
        assert!(!early.has_begun() && !early.is_announced());
        stopper.announce();
        assert!(!early.has_begun() && early.is_announced() && stopper.stop().is_announced());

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
