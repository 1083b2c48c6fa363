//! Takes tokio's timers and blocking threads away, to show what does not need them.

use std::sync::mpsc;

use tokio::time::{self, Instant};

use super::PATIENCE;

/// Occupies one of tokio's blocking threads until the result is dropped, or for [`PATIENCE`].
pub(crate) fn occupy_a_blocking_thread() -> mpsc::Sender<()> {
    let (held, released) = mpsc::channel();
    tokio::task::spawn_blocking(move || released.recv_timeout(PATIENCE));
    held
}

/// Runs `work` while tokio's clock stands still, so that no timeout ends. Fails if `work` needs a timer.
pub(crate) async fn without_timers<T>(work: impl Future<Output = T>) -> T {
    // A paused clock jumps to the next timer unless a blocking thread works.
    let _busy = occupy_a_blocking_thread();
    time::pause();
    let begun = Instant::now();
    let outcome = work.await;
    assert_eq!(Instant::now(), begun, "it has waited for a timer");
    time::resume();
    outcome
}
