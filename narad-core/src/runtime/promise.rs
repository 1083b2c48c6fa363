//! A one-shot channel: one thread delivers a value, and a future on any executor awaits it.

use std::{
    future::Future,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use crate::sync::Mutex;

/// The receiving end.
#[derive(Debug)]
pub(crate) struct Promise<T>(Arc<Mutex<State<T>>>);

/// The delivering end. If it is dropped without a value, the receiving end gets `None`.
#[derive(Debug)]
pub(crate) struct Deliver<T>(Arc<Mutex<State<T>>>);

#[derive(Debug)]
struct State<T> {
    value: Option<T>,
    done: bool,
    waker: Option<Waker>,
}

/// Creates both ends.
pub(crate) fn promise<T>() -> (Deliver<T>, Promise<T>) {
    let state = State { value: None, done: false, waker: None };
    let shared = Arc::new(Mutex::new(state));
    (Deliver(Arc::clone(&shared)), Promise(shared))
}

impl<T> Deliver<T> {
    /// Delivers the value.
    pub(crate) fn deliver(self, value: T) {
        self.finish(Some(value));
    }

    /// Returns true if the receiving end was dropped.
    pub(crate) fn is_abandoned(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    fn finish(&self, value: Option<T>) {
        let waker = {
            let mut state = self.0.lock();
            if state.done {
                return;
            }
            state.value = value;
            state.done = true;
            state.waker.take()
        };
        if let Some(waker) = waker {
            // The waker is foreign code. Its panic must not affect the delivering thread, which may have other values
            // to deliver.
            _ = catch_unwind(AssertUnwindSafe(|| waker.wake()));
        }
    }
}

impl<T> Drop for Deliver<T> {
    fn drop(&mut self) {
        self.finish(None);
    }
}

impl<T> Future for Promise<T> {
    type Output = Option<T>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.0.lock();
        if state.done {
            return Poll::Ready(state.value.take());
        }
        match &mut state.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        Poll::Pending
    }
}
