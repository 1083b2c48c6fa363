//! Spends the short waits of a leader by yielding, because a sleep would take longer than the wait.
//!
//! Knows nothing of logs: the caller passes in the condition, the clock and the way to yield.

use std::time::Duration;

/// The maximum number of yields per cycle.
const STEPS: u32 = 100;
/// The longest wait that is spent by yielding. If the yields take that long, the CPUs are busy with unrelated work. The
/// scheduler decides how long a yield takes.
pub(super) const TOO_LONG: Duration = Duration::from_micros(500);
/// How many cycles run without yielding after a yield took too long.
const REST: u32 = 64;

/// What a leader remembers from its earlier cycles.
#[derive(Debug, Default)]
pub(super) struct GroupDelay {
    /// The callers of the last cycle.
    pub(super) callers: usize,
    /// Cycles left in which the leader does not yield.
    rest: u32,
}

impl GroupDelay {
    /// Yields until `is_enough`, up to a limit. `waited` returns the time since the wait began, which
    /// `is_enough` gets too.
    pub(super) fn wait_for_more(
        &mut self,
        is_enough: impl Fn(Duration) -> bool,
        waited: impl Fn() -> Duration,
        mut step_back: impl FnMut(),
    ) {
        if self.rest > 0 {
            self.rest -= 1;
            return;
        }
        let mut so_far = Duration::ZERO;
        for _ in 0..STEPS {
            if is_enough(so_far) {
                return;
            }
            step_back();
            so_far = waited();
            if so_far > TOO_LONG {
                self.rest = REST;
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::plugin::{CommitWait, NextCommit};

    /// The smallest crowd that a leader usually waits for.
    const ENOUGH: usize = 4;

    /// Returns how often `group_delay` yields if each yield takes `takes` and brings `brings` more waiting callers.
    fn steps(group_delay: &mut GroupDelay, takes: Duration, brings: usize) -> u32 {
        let (waiting, now, steps) = (Cell::new(0), Cell::new(Duration::ZERO), Cell::new(0));
        let wait = CommitWait::usual(&NextCommit::new(Duration::ZERO, group_delay.callers));
        group_delay.wait_for_more(
            |_| waiting.get() >= wait.enough.unwrap_or(0),
            || now.get(),
            || {
                waiting.set(waiting.get() + brings);
                now.set(now.get() + takes);
                steps.set(steps.get() + 1);
            },
        );
        steps.get()
    }

    const SHORT: Duration = Duration::from_nanos(300);

    #[test]
    fn it_steps_back_for_half_of_those_who_came_before_and_for_few_not_at_all() {
        let mut group_delay = GroupDelay::default();
        assert_eq!(steps(&mut group_delay, SHORT, 1), 0, "the last cycle had no members");
        group_delay.callers = ENOUGH - 1;
        assert_eq!(steps(&mut group_delay, SHORT, 1), 0);
        group_delay.callers = 20;
        assert_eq!(steps(&mut group_delay, SHORT, 1), 10);
        assert_eq!(steps(&mut group_delay, SHORT, 10), 1);
        assert_eq!(steps(&mut group_delay, SHORT, 0), STEPS, "no further caller arrives");
    }

    #[test]
    fn where_a_step_takes_too_long_it_takes_none_for_a_while() {
        let mut group_delay = GroupDelay { callers: 20, rest: 0 };
        assert_eq!(steps(&mut group_delay, TOO_LONG * 2, 1), 1);
        for cycle in 0..REST {
            assert_eq!(steps(&mut group_delay, SHORT, 1), 0, "cycle {cycle}");
        }
        assert_eq!(steps(&mut group_delay, SHORT, 1), 10);
    }
}
