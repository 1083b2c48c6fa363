//! Wakes a lone producer through a pipe.
//!
//! When a thread outside of tokio wakes a task, tokio wakes one serving thread to run it, and that one wakes a second
//! to look for more work. When a pipe becomes readable, only the thread that waits for the sockets wakes.

use std::{
    future::poll_fn,
    io::{ErrorKind, PipeWriter, Write},
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker, ready},
};

use tokio::{net::unix::pipe, runtime::Handle, sync::Mutex};

/// A pipe that one task at a time can wait on.
#[derive(Debug)]
pub struct WakePipe {
    writer: PipeWriter,
    /// Locked during a wait, because a second task could read the byte that should wake the first.
    reader: Mutex<pipe::Receiver>,
}

impl WakePipe {
    /// Returns `None` if the runtime has only one thread, or the pipe cannot be created.
    ///
    /// # Panics
    /// Outside of a tokio runtime with an I/O driver.
    pub fn open() -> Option<Arc<Self>> {
        if Handle::current().metrics().num_workers() == 1 {
            return None;
        }
        let (writer, reader) = pipe::pipe().ok()?;
        Some(Arc::new(Self { writer: writer.into_nonblocking_fd().ok()?.into(), reader: reader.into() }))
    }

    /// Awaits `future`, through the pipe if that is free. Give it a time limit, because a failed write loses the wake.
    pub(crate) async fn wait<F: Future>(self: &Arc<Self>, future: F) -> F::Output {
        let Ok(reader) = self.reader.try_lock() else { return future.await };
        let (mut future, waker) = (pin!(future), Waker::from(Arc::clone(self)));
        poll_fn(|cx| {
            loop {
                // The byte stays in the pipe until the next wait, so that reading it delays no answer.
                if let done @ Poll::Ready(_) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                    return done;
                }
                let read = ready!(reader.poll_read_ready(cx)).and_then(|()| reader.try_read(&mut [0; 64]));
                if read.is_err_and(|error| error.kind() != ErrorKind::WouldBlock) {
                    return future.as_mut().poll(cx);
                }
            }
        })
        .await
    }
}

impl Wake for WakePipe {
    fn wake(self: Arc<Self>) {
        _ = (&self.writer).write(&[0]);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::{
        runtime::Builder,
        task::{JoinSet, spawn_blocking},
        time::timeout,
    };

    use super::*;

    /// Lets each task wait for another thread 1,000 times. The time limit is outside of them, so it hides no lost wake.
    async fn assert_no_wake_is_lost(pipe: &Arc<WakePipe>, tasks: usize) {
        let wait = async |pipe: Arc<WakePipe>| {
            for number in 0..1000 {
                assert_eq!(pipe.wait(spawn_blocking(move || number)).await.unwrap(), number);
            }
        };
        let tasks: JoinSet<_> = (0..tasks).map(|_| wait(Arc::clone(pipe))).collect();
        timeout(Duration::from_secs(60), tasks.join_all()).await.expect("a wake was lost");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn one_task_or_several_get_each_wake() {
        let pipe = WakePipe::open().unwrap();

        assert_no_wake_is_lost(&pipe, 1).await;
        assert_no_wake_is_lost(&pipe, 4).await;
    }

    #[tokio::test]
    async fn waits_end_after_the_runtime_of_the_pipe_has_stopped() {
        let open = || {
            let runtime = Builder::new_multi_thread().worker_threads(2).enable_io().build().unwrap();
            runtime.block_on(async { WakePipe::open().unwrap() })
        };

        assert_no_wake_is_lost(&spawn_blocking(open).await.unwrap(), 1).await;
    }

    #[tokio::test]
    async fn a_single_thread_gets_no_pipe() {
        assert!(WakePipe::open().is_none());
    }
}
