//! Polls a future again at once if it wakes itself.
//!
//! hyper passes each request body through a channel within the connection's task, and that wakes the task. tokio takes
//! such a wake for a yield: it puts the task behind all others, and wakes a second thread for it.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures_util::task::AtomicWaker;

/// After so many polls in a row, the future yields to other tasks. Each piece of a large body takes one poll.
const POLLS: usize = 8;

/// Notes a wake, and passes it on unless the task is running.
#[derive(Default)]
struct Relay {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}

/// Runs `future` to its end.
pub(super) fn absorb<F: Future>(mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let relay = Arc::<Relay>::default();
    let waker = Waker::from(Arc::clone(&relay));
    poll_fn(move |cx| {
        // A swap, so that the poll sees all that happened before the wake.
        let take_wake = || relay.is_woken.swap(false, Ordering::SeqCst);
        take_wake();
        for _ in 0..POLLS {
            if let ready @ Poll::Ready(_) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                return ready;
            }
            if !take_wake() {
                relay.task.register(cx.waker());
                if !take_wake() {
                    return Poll::Pending;
                }
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, pin::pin};

    use super::*;

    /// Polls a future that never ends, and wakes itself in its first `wakes` polls. Returns the waker of each poll, and
    /// the task.
    fn poll_once(wakes: usize) -> (Vec<Waker>, Arc<Relay>) {
        let (wakers, task) = (RefCell::new(Vec::new()), Arc::<Relay>::default());
        let future = pin!(poll_fn(|cx| {
            wakers.borrow_mut().push(cx.waker().clone());
            if wakers.borrow().len() <= wakes {
                cx.waker().wake_by_ref();
            }
            Poll::<()>::Pending
        }));
        _ = pin!(absorb(future)).poll(&mut Context::from_waker(&Waker::from(Arc::clone(&task))));
        (wakers.take(), task)
    }

    #[test]
    fn only_a_wake_from_outside_reaches_the_task() {
        let (wakers, task) = poll_once(1);
        assert_eq!((wakers.len(), task.is_woken.load(Ordering::SeqCst)), (2, false));

        wakers.into_iter().for_each(Waker::wake);

        assert!(task.is_woken.load(Ordering::SeqCst));
    }

    #[test]
    fn a_future_that_keeps_waking_itself_yields() {
        let (wakers, task) = poll_once(usize::MAX);

        assert_eq!((wakers.len(), task.is_woken.load(Ordering::SeqCst)), (POLLS, true));
    }
}
