//! Serves one connection. A reader starts its requests, and a writer answers them in the same order.
//!
//! As in Kafka, a request sees the effects of all earlier ones of its connection. Only produces overlap: each takes its
//! place in its partitions, and the reader goes on while they commit. A request that has begun always runs to its end,
//! even if its client has left.

mod closing;
mod reader;
mod serve;
mod weight;
mod writer;

pub(crate) use serve::serve;
