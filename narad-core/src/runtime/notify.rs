//! Calls wake notifiers on a separate thread, so that a slow notifier cannot delay a commit.
//!
//! A notifier whose `is_prompt` returns true skips this thread. The thread that announces the change calls it directly.

use std::{
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use crate::{
    format::Offset,
    identity::LogIdentity,
    plugin::{WakeNotifier, WakeReason},
    sync::{Condvar, Mutex, thread},
};

/// Calls notifiers one after another.
#[derive(Debug)]
pub(crate) struct Notifications {
    shared: Arc<Shared>,
    threaded: bool,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    queue: VecDeque<Call>,
    started: bool,
    ended: bool,
}

#[derive(Debug)]
struct Call {
    notifier: Arc<dyn WakeNotifier>,
    log: LogIdentity,
    reason: WakeReason,
    high_watermark: Option<Offset>,
}

impl Notifications {
    /// Uses a thread of its own, or calls notifiers in the announcing thread if `threaded` is false.
    pub(crate) fn new(threaded: bool) -> Self {
        Self { shared: Arc::default(), threaded }
    }

    /// Calls `notifier`. If an identical notification is still queued, this one is merged into it.
    pub(crate) fn announce(
        &self,
        notifier: &Arc<dyn WakeNotifier>,
        log: &LogIdentity,
        reason: WakeReason,
        high_watermark: Option<Offset>,
    ) {
        if !self.threaded || notifier.is_prompt() {
            return call(notifier, log, reason, high_watermark);
        }
        let call = Call { notifier: Arc::clone(notifier), log: log.clone(), reason, high_watermark };
        let mut state = self.shared.state.lock();
        if let Some(waiting) = state.queue.iter_mut().find(|waiting| waiting.same_as(&call)) {
            waiting.high_watermark = waiting.high_watermark.max(high_watermark);
            return;
        }
        state.queue.push_back(call);
        if !state.started {
            let shared = Arc::clone(&self.shared);
            state.started =
                thread::Builder::new().name("narad-notify".into()).spawn(move || shared.run()).is_ok();
        }
        drop(state);
        self.shared.changed.notify_one();
    }
}

impl Drop for Notifications {
    fn drop(&mut self) {
        self.shared.state.lock().ended = true;
        self.shared.changed.notify_one();
    }
}

impl Shared {
    fn run(&self) {
        let mut state = self.state.lock();
        loop {
            if let Some(call) = state.queue.pop_front() {
                drop(state);
                self::call(&call.notifier, &call.log, call.reason, call.high_watermark);
                state = self.state.lock();
            } else if state.ended {
                return;
            } else {
                self.changed.wait(&mut state);
            }
        }
    }
}

impl Call {
    fn same_as(&self, other: &Self) -> bool {
        self.reason == other.reason && Arc::ptr_eq(&self.notifier, &other.notifier) && self.log == other.log
    }
}

fn call(
    notifier: &Arc<dyn WakeNotifier>,
    log: &LogIdentity,
    reason: WakeReason,
    high_watermark: Option<Offset>,
) {
    let wake = || match high_watermark {
        Some(high_watermark) => notifier.wake_at(log, reason, high_watermark),
        None => notifier.wake(log, reason),
    };
    if catch_unwind(AssertUnwindSafe(wake)).is_err() {
        tracing::error!(%log, notifier = notifier.name(), "a wake notifier panicked");
    }
}
