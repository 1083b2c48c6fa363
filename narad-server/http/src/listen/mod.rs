//! Serves HTTP connections and enforces their limits.

mod connection;
mod self_wake;
mod timed_io;

pub(crate) use connection::serve;
