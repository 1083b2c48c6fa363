//! Calls wake notifiers on a separate thread, so that a slow notifier cannot delay a commit.
//!
//! A notifier whose `is_prompt` returns true skips this thread. The thread that announces the change calls it directly.

use std::{
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use super::{pool::Pool, shares::Label};
use crate::{
    format::Offset,
    identity::LogIdentity,
    plugin::{WakeNotifier, WakeReason},
    sync::Mutex,
};

/// Calls notifiers one after another.
#[derive(Debug)]
pub(crate) struct Notifications {
    /// It has one worker. Each of its jobs makes the oldest call that waits.
    pool: Option<Pool>,
    waiting: Arc<Mutex<VecDeque<Call>>>,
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
        Self { pool: threaded.then(|| Pool::new("narad-notify", 1, || ())), waiting: Arc::default() }
    }

    /// Calls `notifier`. If an identical notification is still queued, this one is merged into it.
    pub(crate) fn announce(
        &self,
        notifier: &Arc<dyn WakeNotifier>,
        log: &LogIdentity,
        reason: WakeReason,
        high_watermark: Option<Offset>,
    ) {
        let Some(pool) = self.pool.as_ref().filter(|_| !notifier.is_prompt()) else {
            return call(notifier, log, reason, high_watermark);
        };
        let new = Call { notifier: Arc::clone(notifier), log: log.clone(), reason, high_watermark };
        let mut waiting = self.waiting.lock();
        if let Some(same) = waiting.iter_mut().find(|other| other.same_as(&new)) {
            same.high_watermark = same.high_watermark.max(high_watermark);
            return;
        }
        waiting.push_back(new);
        drop(waiting);
        let waiting = Arc::clone(&self.waiting);
        let job = move || {
            let Some(next) = waiting.lock().pop_front() else { return };
            call(&next.notifier, &next.log, next.reason, next.high_watermark);
        };
        pool.spawn(Label { name: Arc::clone(&log.name), scan: None }, Box::new(job));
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
