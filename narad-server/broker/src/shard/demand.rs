//! Tells whether a topic is being read, and whether a reader needs messages now. If none does, the accepted messages may
//! stay in their lanes for a while.
//!
//! Every call that looks at the end of a partition runs inside [`reading`] or [`consuming`], which wait for such messages.
//! The end of such a call also marks the broker as busy, so that no serving thread is lent to a commit.

use std::{future::poll_fn, mem, pin::Pin, sync::Arc, time::Duration};

use narad_queue::leases::Consume;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, futures::OwnedNotified},
    time::{Instant, timeout},
};

use super::{Hosted, Shard};

/// How long lanes gather for a topic that is not read.
const LEISURE: Duration = Duration::from_millis(750);
/// How long a reader waits for messages that have stayed in their lanes.
const CATCH_UP: Duration = Duration::from_millis(250);
/// A topic counts as read for this long after a call, because consumers pause between their requests.
const PAUSE: Duration = Duration::from_millis(100);
/// After a reader has waited in vain for a slow partition, the topic counts as read for this long.
const AFTER_A_STALL: Duration = Duration::from_secs(60);
/// The shortest wait of a long poll. It leaves the time for a commit, even on a slow disk.
const LONG_POLL: Duration = Duration::from_secs(1);

/// The readers of a topic.
#[derive(Debug, Default)]
pub(super) struct Demand {
    state: Mutex<State>,
    /// Tells the lanes that a long poll has begun to wait.
    needed: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    all: Readers,
    /// The readers for which no lane may defer its commit: long polls while they wait, and all other calls.
    urgent: Readers,
    /// True if a lane was given leisure, and no reader has waited for it since.
    is_behind: bool,
    /// True if a lane has deferred its commit, and no reader has waited for it since.
    is_deferred: bool,
}

#[derive(Debug, Default)]
struct Readers {
    running: usize,
    /// They count as present until then, even if none runs.
    until: Option<Instant>,
}

/// A running call that reads a topic.
pub(super) struct Reading<'a> {
    shard: &'a Shard,
    demand: &'a Demand,
    /// True for a long poll of any partition. Any message serves it, and it can wait for a commit.
    is_long_poll: bool,
    is_urgent: bool,
}

impl Readers {
    fn are_present(&self) -> bool {
        self.running > 0 || self.until > Some(Instant::now())
    }

    fn stay_until(&mut self, until: Instant) {
        self.until = self.until.max(Some(until));
    }
}

impl Demand {
    pub(super) fn is_read(&self) -> bool {
        self.state.lock().all.are_present()
    }

    /// Returns how long a lane may gather from now on.
    pub(super) fn give_leisure(&self) -> Duration {
        let mut state = self.state.lock();
        if state.all.are_present() {
            return Duration::ZERO;
        }
        state.is_behind = true;
        LEISURE
    }

    /// Returns a future that ends when a long poll begins to wait, or `None` if a reader needs messages now.
    pub(super) fn busy_until(&self) -> Option<OwnedNotified> {
        let mut state = self.state.lock();
        if state.urgent.are_present() {
            return None;
        }
        state.is_deferred = true;
        Some(Arc::clone(&self.needed).notified_owned())
    }

    fn begin_to_wait(&self) {
        let mut state = self.state.lock();
        state.urgent.running += 1;
        let may_have_lanes = state.is_deferred && state.urgent.running == 1;
        drop(state);
        if may_have_lanes {
            self.needed.notify_waiters();
        }
    }
}

/// Begins to read a topic. First waits for the messages that have stayed in their lanes.
pub(super) fn reading<'a>(shard: &'a Shard, hosted: &'a Hosted) -> impl Future<Output = Reading<'a>> {
    begin(shard, hosted, false)
}

/// Like [`reading`], but a long poll does not wait for deferred commits. Run the consume in [`Reading::watch`].
pub(super) fn consuming<'a>(
    shard: &'a Shard,
    hosted: &'a Hosted,
    request: Consume,
) -> impl Future<Output = Reading<'a>> {
    begin(shard, hosted, request.partition.is_none() && request.wait >= LONG_POLL)
}

async fn begin<'a>(shard: &'a Shard, hosted: &'a Hosted, is_long_poll: bool) -> Reading<'a> {
    let demand = &hosted.state.demand;
    let is_urgent = !is_long_poll;
    let (reading, is_behind) = {
        let mut state = demand.state.lock();
        state.all.running += 1;
        state.urgent.running += usize::from(is_urgent);
        let is_behind = state.is_behind || (is_urgent && state.is_deferred);
        (Reading { shard, demand, is_long_poll, is_urgent }, is_behind)
    };
    if is_behind {
        let arrived = Box::pin(timeout(CATCH_UP, shard.produce_logs.clear_of(hosted.topic.id))).await;
        let mut state = demand.state.lock();
        state.is_behind = false;
        // Beside a long poll, lanes may have deferred again.
        state.is_deferred &= is_long_poll;
        if arrived.is_err() {
            let until = Instant::now() + AFTER_A_STALL;
            state.all.stay_until(until);
            state.urgent.stay_until(until);
        }
    }
    reading
}

impl Reading<'_> {
    /// Runs a consume. Once that has to wait, no lane of the topic defers its commit.
    pub(super) fn watch<F: Future>(&mut self, mut consume: Pin<&mut F>) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            let outcome = consume.as_mut().poll(context);
            if outcome.is_pending() && !mem::replace(&mut self.is_urgent, true) {
                self.demand.begin_to_wait();
            }
            outcome
        })
    }
}

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        self.shard.common.note_busy();
        let mut state = self.demand.state.lock();
        state.all.running -= 1;
        state.urgent.running -= usize::from(self.is_urgent);
        if state.all.running == 0 {
            state.all.stay_until(Instant::now() + PAUSE);
        }
        if !self.is_long_poll {
            state.urgent.stay_until(Instant::now() + PAUSE);
        }
    }
}
