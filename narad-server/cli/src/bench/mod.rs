//! `narad bench`: measures how fast a broker accepts messages, one by one or in batches. With `--consume`, also
//! measures how fast it delivers them.
//!
//! Failed requests are not retried. They are counted by kind, and the run continues.

mod args;
mod body;
mod connections;
mod drain;
mod figures;
mod live;
mod phases;
mod produce;

pub(super) use self::{args::BenchArgs, phases::run};
