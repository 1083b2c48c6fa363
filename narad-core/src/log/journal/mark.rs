//! Moves the mark that says how far the journal must reach. It lies outside the journal's folder.
//!
//! No commit waits for it, and it is never ahead of what is durable. So a mark that is late or lost only detects less.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use super::stamp::{Kind, Stamp, StampFile};
use crate::{
    format::Offset,
    runtime::{Due, Runtime, TimerEntry},
    sync::Mutex,
};

/// The mark follows a write after this time.
const DELAY: Duration = Duration::from_millis(500);

/// The mark of an open journal.
pub(super) struct Mark {
    me: Weak<Self>,
    runtime: Runtime,
    /// The pool group of its writes.
    group: Arc<str>,
    /// Taken before `state`.
    file: Mutex<StampFile>,
    state: Mutex<State>,
}

struct State {
    /// What the file should say.
    wanted: Stamp,
    /// Set from a change of `wanted` until the file has been written.
    timer: Option<TimerEntry>,
    has_failed: bool,
    is_stopped: bool,
}

impl Mark {
    /// Writes `wanted` to `file`, and keeps that up to date from now on.
    pub(super) fn begin(runtime: &Runtime, group: Arc<str>, file: StampFile, wanted: Stamp) -> Arc<Self> {
        let mark = Arc::new_cyclic(|me| Self {
            me: me.clone(),
            runtime: runtime.clone(),
            group,
            file: Mutex::new(file),
            state: Mutex::new(State { wanted, timer: None, has_failed: false, is_stopped: false }),
        });
        mark.write();
        mark
    }

    /// Notes that the journal durably ends at `end`, with a record of the time `unix_ms`.
    pub(super) fn note(&self, end: Offset, unix_ms: i64) {
        let mut state = self.state.lock();
        if end > state.wanted.offset {
            state.wanted.offset = end;
            state.wanted.unix_ms = u64::try_from(unix_ms).unwrap_or(0);
            self.arm(&mut state);
        }
    }

    fn arm(&self, state: &mut State) {
        if state.timer.is_none() && !state.is_stopped {
            let at = self.runtime.clock().monotonic() + DELAY;
            state.timer = Some(self.runtime.schedule(at, self.me.clone() as Weak<dyn Due>));
        }
    }

    /// Writes the mark for the last time. `is_needed` is true if a log may still lack records of the journal.
    pub(super) fn close(&self, is_needed: bool) {
        self.state.lock().wanted.kind = if is_needed { Kind::Open } else { Kind::Closed };
        self.write();
        self.stop();
    }

    /// Touches no file from now on.
    pub(super) fn stop(&self) {
        let mut state = self.state.lock();
        state.is_stopped = true;
        if let Some(timer) = state.timer.take() {
            self.runtime.cancel(timer);
        }
    }

    fn write(&self) {
        let mut file = self.file.lock();
        let state = self.state.lock();
        if state.is_stopped {
            return;
        }
        let stamp = state.wanted;
        drop(state);
        let outcome = file.set(&**self.runtime.disk(), stamp);
        let mut state = self.state.lock();
        if let Some(timer) = state.timer.take() {
            self.runtime.cancel(timer);
        }
        let had_failed = std::mem::replace(&mut state.has_failed, outcome.is_err());
        if state.has_failed || state.wanted != stamp {
            self.arm(&mut state);
        }
        if let Some(error) = outcome.err().filter(|_| !had_failed) {
            tracing::warn!(%error, "the mark of the journal could not be written; trying again");
            self.runtime.metrics().error("storage", "state_file");
        }
    }
}

impl Due for Mark {
    fn due(self: Arc<Self>) {
        let mark = Arc::clone(&self);
        self.runtime.spawn(&self.group, move || mark.write());
    }
}
