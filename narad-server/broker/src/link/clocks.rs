//! Gives a call a deadline on the clock of the node that runs it.
//!
//! The network can deliver a call long after its caller has reported a failure. It would then undo what clients have done
//! since. The clocks of nodes need not agree, because each reply says what time it is there.

use std::{collections::HashMap, sync::Arc, time::Duration};

use narad_core::units::duration::millis;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The lowest speed of another node's clock, relative to ours. NTP adjusts each clock by up to 0.05 %.
const SLOWEST: f64 = 0.999;

/// A time on the monotonic clock of one process. As a deadline, the default is always too late.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct NodeTime {
    process: u64,
    ms: i64,
}

impl NodeTime {
    pub(crate) fn is_of_same_process(self, other: Self) -> bool {
        self.process == other.process
    }

    fn plus(self, time: Duration) -> Self {
        Self { ms: self.ms.saturating_add(millis(time)), ..self }
    }
}

/// The clock of this process, and what it knows of those of other nodes.
pub(crate) struct Clocks {
    process: u64,
    started: Instant,
    /// The time in each node's last reply, and when that arrived.
    heard: Mutex<HashMap<Arc<str>, (NodeTime, Instant)>>,
}

impl Clocks {
    pub(super) fn new() -> Self {
        Self { process: rand::random(), started: Instant::now(), heard: Mutex::default() }
    }

    pub(crate) fn now(&self) -> NodeTime {
        NodeTime { process: self.process, ms: 0 }.plus(self.started.elapsed())
    }

    /// Returns true if `deadline` has passed, or was meant for another process.
    pub(crate) fn has_passed(&self, deadline: NodeTime) -> bool {
        deadline.process != self.process || deadline.ms <= self.now().ms
    }

    /// Notes the time in a reply that has just arrived.
    pub(super) fn hear(&self, node: &Arc<str>, time: NodeTime) {
        self.heard.lock().insert(Arc::clone(node), (time, Instant::now()));
    }

    /// Converts `at` to the clock of `node`. The result can be too early, but never too late.
    pub(super) fn passed_by(&self, node: &str, at: Instant) -> NodeTime {
        let heard = self.heard.lock().get(node).copied();
        heard.map(|(time, arrived)| time.plus((at - arrived).mul_f64(SLOWEST))).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_deadline_never_outlasts_the_callers_time_or_the_process() {
        let there = Clocks::new();
        advance(100 * SECOND).await;
        let here = Clocks::new();
        let in_two_seconds = || here.passed_by("there", Instant::now() + 2 * SECOND);
        assert!(there.has_passed(in_two_seconds()), "its clock is unknown");
        here.hear(&"there".into(), there.now());

        let deadline = in_two_seconds();

        advance(SECOND).await;
        assert!(!there.has_passed(deadline));
        assert!(Clocks::new().has_passed(deadline), "it has restarted");
        advance(SECOND).await;
        assert!(there.has_passed(deadline));
        advance(3600 * SECOND).await;
        assert!(there.has_passed(in_two_seconds()), "its clock may have drifted");
    }
}
