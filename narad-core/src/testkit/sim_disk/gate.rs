//! A gate at which calls wait, so that a test controls the order of events.

use std::{sync::Arc, time::Duration};

use crate::sync::{Condvar, Mutex};

/// The timeout of every wait, so that a failed test ends. No step of a test should take longer.
const PATIENCE: Duration = Duration::from_secs(30);

/// Holds the calls that a [`Fault::hold`](super::Fault::hold) sends to it. Clones share one gate.
///
/// Every wait panics after 30 seconds.
#[derive(Debug, Clone, Default)]
pub struct Gate(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    arrived: usize,
    open: bool,
}

impl Gate {
    /// Creates a closed gate.
    pub fn new() -> Self {
        Self::default()
    }

    /// Waits until `calls` calls have arrived since the gate was created, including calls that have already passed.
    pub fn wait_for(&self, calls: usize) {
        let mut state = self.0.state.lock();
        while state.arrived < calls {
            let waited = self.0.changed.wait_for(&mut state, PATIENCE);
            assert!(!waited.timed_out(), "{} of {calls} calls arrived at the gate", state.arrived);
        }
    }

    /// Returns how many calls have arrived since the gate was created.
    pub fn arrived(&self) -> usize {
        self.0.state.lock().arrived
    }

    /// Lets all calls through, now and later.
    pub fn open(&self) {
        self.0.state.lock().open = true;
        self.0.changed.notify_all();
    }

    /// Holds calls that arrive from now on.
    pub fn close(&self) {
        self.0.state.lock().open = false;
    }

    pub(super) fn pass(&self) {
        let mut state = self.0.state.lock();
        state.arrived += 1;
        self.0.changed.notify_all();
        while !state.open {
            let waited = self.0.changed.wait_for(&mut state, PATIENCE);
            assert!(!waited.timed_out(), "the gate was not opened");
        }
    }
}
