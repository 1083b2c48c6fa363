//! Serves HTTP connections and enforces their limits.

mod connection;
mod timed_io;

pub(crate) use connection::serve;
