//! Tells whether a topic is being read. If it is not, its accepted messages may stay in their lanes for a while.
//!
//! Every call that looks at the end of a partition runs inside [`reading`], so it never misses such a message.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::{Hosted, Shard};

/// How long lanes gather for a topic that is not read. Also how long a reader then waits for a slow partition.
const LEISURE: Duration = Duration::from_millis(250);
/// A topic counts as read for this long after a call, because consumers pause between their requests.
const PAUSE: Duration = Duration::from_millis(100);

/// The readers of a topic.
#[derive(Debug, Default)]
pub(super) struct Demand(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    readers: usize,
    last_left: Option<Instant>,
    /// True if a lane was given leisure, and no reader has waited for it since.
    is_behind: bool,
}

/// A running call that reads a topic.
pub(super) struct Reading<'a>(&'a Demand);

impl Demand {
    /// Returns how long a lane may gather from now on.
    pub(super) fn give_leisure(&self) -> Duration {
        let mut state = self.0.lock();
        if state.readers > 0 || state.last_left.is_some_and(|at| at.elapsed() < PAUSE) {
            return Duration::ZERO;
        }
        state.is_behind = true;
        LEISURE
    }
}

/// Begins to read a topic. First waits for the messages that have stayed in their lanes.
pub(super) async fn reading<'a>(shard: &Shard, hosted: &'a Hosted) -> Reading<'a> {
    let demand = &hosted.state.demand;
    let (reading, is_behind) = {
        let mut state = demand.0.lock();
        state.readers += 1;
        (Reading(demand), state.is_behind)
    };
    if is_behind {
        _ = Box::pin(timeout(LEISURE, shard.produce_logs.clear_of(hosted.topic.id))).await;
        demand.0.lock().is_behind = false;
    }
    reading
}

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.readers -= 1;
        if state.readers == 0 {
            state.last_left = Some(Instant::now());
        }
    }
}
