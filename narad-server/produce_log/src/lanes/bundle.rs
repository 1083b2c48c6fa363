//! Takes requests to the produce log, in their order. Under load, small ones that arrive together go as one batch.
//!
//! Otherwise the first request of a burst would start an fsync of its own, and the thread that commits would have work
//! for each request.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering},
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use narad_core::{
    Error,
    format::{Batch, Offset},
};
use parking_lot::Mutex;
use tokio::{sync::oneshot, task::yield_now};

use super::{
    Lanes,
    entry::{Entry, Requests},
};
use crate::pace;

type Commit = BoxFuture<'static, Result<Range<Offset>, Error>>;

/// The commit of a bundle. If all its producers drop this before the commit begins, the bundle is left out.
#[derive(Clone)]
pub(crate) struct Outcome(Arc<tokio::sync::Mutex<Shared<Commit>>>);

impl Outcome {
    /// Returns the first offset of the bundle.
    pub(crate) async fn first(&self) -> Result<Offset, Error> {
        // One at a time: if several poll a `Shared` and one of them is dropped, the others can miss their wake.
        let commit = self.0.lock().await;
        Ok(commit.clone().await?.start)
    }
}

/// The way into the produce log.
pub(crate) struct Bundles {
    lanes: Arc<Lanes>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    open: Option<Bundle>,
    /// How many bundles have left. This is the number of the open one.
    sent: u64,
}

struct Bundle {
    requests: Requests,
    batch: Batch,
    outcome: Outcome,
    commit: oneshot::Sender<Commit>,
}

impl Bundles {
    pub(crate) fn new(lanes: Arc<Lanes>) -> Arc<Self> {
        Arc::new(Self { lanes, state: Mutex::default() })
    }

    /// Commits one request, whose records are in `batch`.
    pub(crate) fn commit(self: &Arc<Self>, request: Requests, batch: Batch) -> Outcome {
        let may_join = request.may_join();
        let crowd = self.lanes.crowd.load(Ordering::Relaxed);
        let mut state = self.state.lock();
        let open = state.open.as_ref().map_or(0, |open| open.requests.count());
        let bundling = pace::bundling(batch.size(), may_join, open, crowd);
        if bundling.joins
            && let Some(bundle) = &mut state.open
        {
            bundle.batch.append(&batch);
            bundle.requests.add(request);
            let outcome = bundle.outcome.clone();
            if !bundling.stays_open {
                self.send(&mut state);
            }
            return outcome;
        }
        self.send(&mut state);
        if let Some(lender) = self.lanes.partitions.thread_lender() {
            lender.note_busy();
        }
        let bundle = state.open.insert(Bundle::new(request, batch));
        let outcome = bundle.outcome.clone();
        if bundling.stays_open {
            bundle.requests.reserve(pace::full_bundle(crowd));
            let departure = Departure { bundles: Arc::clone(self), number: state.sent };
            drop(state);
            self.lanes.tokio.spawn(departure.wait());
        } else {
            self.send(&mut state);
        }
        outcome
    }

    /// Gives the open bundle to the log, unless all its producers have gone. This runs under the lock, so that bundles
    /// keep their order.
    fn send(&self, state: &mut State) {
        let Some(Bundle { requests, batch, commit, .. }) = state.open.take() else { return };
        state.sent += 1;
        if commit.is_closed() {
            return;
        }
        let entry = Entry::new(Arc::clone(&self.lanes), requests);
        _ = commit.send(self.lanes.produce_log.commit_observed_async(batch, Some(entry)).boxed());
    }
}

impl Bundle {
    fn new(requests: Requests, batch: Batch) -> Self {
        let (commit, sent) = oneshot::channel::<Commit>();
        let outcome = async { sent.await.map_err(|_| Error::Closed)?.await }.boxed().shared();
        Self { requests, batch, outcome: Outcome(Arc::new(outcome.into())), commit }
    }
}

/// Sends its bundle when it is dropped, which also happens if its task never runs.
struct Departure {
    bundles: Arc<Bundles>,
    number: u64,
}

impl Departure {
    /// Lets the other tasks run for as long as they add to the bundle.
    async fn wait(self) {
        let clock = self.bundles.lanes.runtime.clock();
        let (began, mut seen) = (clock.monotonic(), 0);
        while let Some(count) = self.count()
            && pace::bundle_waits(count > seen, clock.monotonic().saturating_sub(began))
        {
            seen = count;
            yield_now().await;
        }
    }

    /// Returns how many requests the bundle has, or `None` if it has left.
    fn count(&self) -> Option<usize> {
        let state = self.bundles.state.lock();
        state.open.as_ref().filter(|_| state.sent == self.number).map(|open| open.requests.count())
    }
}

impl Drop for Departure {
    fn drop(&mut self) {
        let mut state = self.bundles.state.lock();
        if state.sent == self.number {
            self.bundles.send(&mut state);
        }
    }
}
