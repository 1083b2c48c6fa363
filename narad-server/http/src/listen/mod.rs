//! Serves HTTP connections and enforces their limits.

mod bodies;
mod connection;
mod self_wake;
mod simple;
mod timed_io;

pub(crate) use connection::serve;
