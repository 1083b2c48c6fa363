//! Notes when a disk refuses a change because it is full, whoever has asked for the change.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use crate::{clock::Clock, error::is_disk_full, sync::Mutex};

/// The log gets one line in this time, however many changes are refused.
const LOG_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct Fullness {
    clock: Arc<dyn Clock>,
    last: Mutex<Option<Refusal>>,
}

#[derive(Debug)]
struct Refusal {
    path: PathBuf,
    at: Duration,
    logged_at: Duration,
}

impl Fullness {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, last: Mutex::new(None) }
    }

    /// Looks at the outcome of a change of `path`, and returns it.
    #[inline]
    pub(crate) fn watch<T>(&self, path: &Path, outcome: io::Result<T>) -> io::Result<T> {
        outcome.inspect_err(|error| self.note(path, error))
    }

    #[cold]
    fn note(&self, path: &Path, error: &io::Error) {
        if !is_disk_full(error) {
            return;
        }
        let now = self.clock.monotonic();
        let mut last = self.last.lock();
        let recent =
            last.as_ref().map(|last| last.logged_at).filter(|at| now.saturating_sub(*at) < LOG_EVERY);
        *last = Some(Refusal { path: path.to_owned(), at: now, logged_at: recent.unwrap_or(now) });
        drop(last);
        if recent.is_none() {
            tracing::error!(%error, path = %path.display(), "the disk is full, and refuses writes");
        }
    }

    /// Returns the time since the last refusal, if it was in `dir`.
    pub(crate) fn since_refusal(&self, dir: &Path) -> Option<Duration> {
        let at = self.last.lock().as_ref().filter(|last| last.path.starts_with(dir))?.at;
        Some(self.clock.monotonic().saturating_sub(at))
    }
}
