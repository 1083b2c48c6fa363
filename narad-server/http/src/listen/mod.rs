//! Serves HTTP connections and enforces their limits.

mod bodies;
mod connection;
mod self_wake;
mod timed_io;
mod validity;

pub(crate) use connection::{first_byte_timeout, serve};
