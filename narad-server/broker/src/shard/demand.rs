//! Tells whether a topic is being read. If it is not, its accepted messages may stay in their lanes for a while.
//!
//! Every call that looks at the end of a partition runs inside [`reading`], which waits for such messages.
//! The end of such a call also marks the broker as busy, so that no serving thread is lent to a commit.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::{Hosted, Shard};

/// How long lanes gather for a topic that is not read. Also how long a reader then waits for a slow partition.
const LEISURE: Duration = Duration::from_millis(250);
/// A topic counts as read for this long after a call, because consumers pause between their requests.
const PAUSE: Duration = Duration::from_millis(100);
/// After a reader has waited in vain for a slow partition, the topic counts as read for this long.
const AFTER_A_STALL: Duration = Duration::from_secs(60);

/// The readers of a topic.
#[derive(Debug, Default)]
pub(super) struct Demand(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    readers: usize,
    read_until: Option<Instant>,
    /// True if a lane was given leisure, and no reader has waited for it since.
    is_behind: bool,
}

/// A running call that reads a topic.
pub(super) struct Reading<'a> {
    shard: &'a Shard,
    demand: &'a Demand,
}

impl State {
    fn is_read(&self) -> bool {
        self.readers > 0 || self.read_until > Some(Instant::now())
    }
}

impl Demand {
    pub(super) fn is_read(&self) -> bool {
        self.0.lock().is_read()
    }

    /// Returns how long a lane may gather from now on.
    pub(super) fn give_leisure(&self) -> Duration {
        let mut state = self.0.lock();
        if state.is_read() {
            return Duration::ZERO;
        }
        state.is_behind = true;
        LEISURE
    }
}

/// Begins to read a topic. First waits for the messages that have stayed in their lanes.
pub(super) async fn reading<'a>(shard: &'a Shard, hosted: &'a Hosted) -> Reading<'a> {
    let demand = &hosted.state.demand;
    let (reading, is_behind) = {
        let mut state = demand.0.lock();
        state.readers += 1;
        (Reading { shard, demand }, state.is_behind)
    };
    if is_behind {
        let arrived = Box::pin(timeout(LEISURE, shard.produce_logs.clear_of(hosted.topic.id))).await;
        let mut state = demand.0.lock();
        state.is_behind = false;
        if arrived.is_err() {
            state.read_until = Some(Instant::now() + AFTER_A_STALL);
        }
    }
    reading
}

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        self.shard.common.note_busy();
        let mut state = self.demand.0.lock();
        state.readers -= 1;
        if state.readers == 0 {
            state.read_until = state.read_until.max(Some(Instant::now() + PAUSE));
        }
    }
}
