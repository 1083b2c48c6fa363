//! The coordinator of a group of KIP-848: a state machine without I/O (KA-90 to KA-92). It gets the time with each call.
//!
//! The group computes a target for each member. Each heartbeat brings its member a step nearer: it first gives up what
//! others should have, and then gets what no other member holds.

mod assign;
mod group;
#[cfg(test)]
mod history;
mod member;
mod mixed;
mod stored;
mod subscription;
#[cfg(test)]
pub(super) mod tests;

pub(super) use self::{
    assign::Assignor,
    group::{Group, Heartbeat, Reply},
    member::{Member, Partitions, by_topic},
    subscription::{Answers, Interest, Question, Subscription, Topic, Topics},
};
