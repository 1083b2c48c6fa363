//! The traces of a custom broker. `built/otlp.rs` has those of the stock broker.

mod alone;
mod brakes;
mod collector;
mod context;
mod own_subscriber;
mod probe;
mod senders;
mod slow_causes;
mod waits;
