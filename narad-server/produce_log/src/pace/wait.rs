//! Decides how long a lane waits for more messages before its commit.

use std::time::Duration;

use narad_core::plugin::{CommitWait, NextCommit};

use crate::ProduceLogOptions;

/// What a lane knows of the other producers; see [`Arrivals::company`](super::Arrivals::company).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Company {
    /// The crowd that the sync policy is told.
    pub(super) crowd: usize,
    /// True if the last commit of the produce log was shared or a crowd, of whatever topics.
    pub(super) is_busy: bool,
}

/// The waits of a lane, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Wait {
    /// If the lane is woken during this time, it commits at once.
    pub(crate) linger: Duration,
    pub(crate) takes_leisure: bool,
}

/// Returns the waits of a lane whose batch is not full. Asks the sync policy, so call it without a lock.
pub(crate) fn wait(company: Company, options: &ProduceLogOptions, now: Duration) -> Wait {
    let commit = NextCommit::copy(now, company.crowd);
    let linger = match &options.sync {
        Some(policy) => CommitWait::ask(&**policy, &commit).time,
        None if CommitWait::usual(&commit).time.is_zero() => Duration::ZERO,
        None => options.linger,
    };
    // On a slow disk, even a few producers would lose every other fsync to the copies.
    Wait { linger, takes_leisure: !linger.is_zero() || company.is_busy }
}
