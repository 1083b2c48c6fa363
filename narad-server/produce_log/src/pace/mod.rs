//! Decides which way a request takes, and how long a lane waits. Each function gets a snapshot or the time, and returns
//! a decision. This module must never take a lock, read a clock or wait: `handle.rs` and `lanes/` do that.
//!
//! **A request** takes the first way that fits (`way.rs`). If one of the first two fails, it tries the next.
//!
//! | way | for | waits |
//! | --- | --- | --- |
//! | lone commit | one message of up to 64 KiB, if no other request runs and all lanes are empty | up to 20 ms for the copy of the message before it, and at most 2 % of the time (`wait_budget.rs`) |
//! | bulk commit | 64 KiB to 2 MiB for one partition | up to 50 ms for a slot |
//! | produce log, in a bundle | up to 4 KiB, if a bundle is open or recent commits had 8 requests | while the bundle grows, up to 1 ms and half the requests of recent commits (22 to 128) |
//! | produce log, alone | all others | only as the sync policy says |
//!
//! A slow commit closes its way for a while. After a lone commit of over 1 ms, the next one runs on a worker. After one
//! that exceeds `direct_patience`, lone commits pause for up to `direct_rest` (`rest.rs`). No bulk commit begins while
//! another has run for longer than 50 ms plus 1 ms for each 20 kB.
//!
//! **A lane** commits at once if it has a full batch. Otherwise it can wait twice (`wait.rs`):
//!
//! 1. It *lingers* as long as the sync policy says, or until its batch is full. Without a policy, it lingers for
//!    `linger` (5 ms) if there is a crowd. The last commit of the produce log is a crowd if it had 8 messages and came within
//!    5 ms of the one before. While other lanes commit, 2 messages suffice (`arrivals.rs`). A quiet topic beside a busy
//!    one sees no crowd. Nor does any topic for 50 ms after the producers fell silent during a linger.
//! 2. It takes the *leisure* of a topic that has no reader: [`Partitions::leisure`](crate::partitions::Partitions), which is
//!    750 ms in the broker.
//!    It does so after a whole linger, or without one if that last commit was shared or a crowd. The leisure ends when
//!    the lane holds 512 KiB or a sixteenth of the memory, when all lanes hold half of it (`held.rs`), or when a caller
//!    waits for the messages.
//!
//! If the topic is read, the lane may *defer* its commit in place of the leisure (`deferral.rs`). It does so if the topic's
//! other lanes already fill its share of the commits, which is 15. It then stands in line with them. The first 4 of the
//! line commit as soon as a consumer waits. The next 11 follow as those end, or after 10 ms, if a consumer still waits.
//! A lane leaves the line after 250 ms, or for whatever would end its leisure.

mod arrivals;
mod deferral;
mod held;
mod rest;
#[cfg(test)]
mod tests;
mod wait;
mod wait_budget;
mod way;

pub(crate) use arrivals::Arrivals;
pub(crate) use deferral::{HEAD_START, deferral, leads, topic_share};
pub(crate) use held::{Held, LANE_SHARE};
pub(crate) use rest::Rest;
pub(crate) use wait::{Company, wait};
pub(crate) use wait_budget::WaitBudget;
pub(crate) use way::{
    BULK_TIMEOUT, Lone, Way, bulk_time, bundle_waits, bundling, crowd_after, full_bundle, may_borrow_thread,
    way,
};
