//! Sends bytes to another node, and gets its reply. It knows no shard, and not what a call does.

pub(crate) mod change_refusal;
mod clocks;
mod send;
pub(crate) mod wire;

pub(crate) use self::{
    clocks::NodeTime,
    send::{CallCounts, Link, PING_PAUSE, Request},
};
