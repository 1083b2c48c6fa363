//! Bridges between the blocking calls of a disk and the async requests to the bucket.

use std::{
    io,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
};

use super::state::Shared;

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs a future in this thread. The future must send its requests through [`Shared::on_runtime`]. On a worker of that
/// runtime, a request can deadlock. tokio's `block_on` would panic there even if no request is needed.
pub(super) fn block_on<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let mut work = pin!(tokio::task::unconstrained(work));
    // Most calls need no request.
    if let Poll::Ready(done) = work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        return done;
    }
    if cfg!(test) {
        // The simulation has one thread, so this must not block.
        return Err(io::ErrorKind::WouldBlock.into());
    }
    let _step = is_traced().then(|| tracing::trace_span!("bucket.read"));
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    loop {
        match work.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(done) => return done,
            Poll::Pending => thread::park(),
        }
    }
}

/// Returns true within a span. Other work needs no span for its wait.
pub(super) fn is_traced() -> bool {
    !tracing::Span::current().is_disabled()
}

impl Shared {
    /// Runs requests as a task of the runtime, which has the timers and the connections.
    pub(super) async fn on_runtime<T: Send + 'static>(
        &self,
        requests: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        self.runtime.spawn(requests).await.map_err(io::Error::other)?
    }
}

/// Runs file I/O or a long computation without blocking the async tasks.
///
/// # Errors
/// The runtime is shut down.
pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if cfg!(test) {
        // The simulation has one thread.
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
}
