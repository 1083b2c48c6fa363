//! Runs a handler for each message of a topic.
//!
//! `builder` has the settings. `run` takes messages and starts handlers, and `intake` says how many to take. `leases`
//! renews and settles all that the worker holds.

mod builder;
mod failure;
mod intake;
mod leases;
mod run;

pub use self::{builder::Worker, failure::Failure};
