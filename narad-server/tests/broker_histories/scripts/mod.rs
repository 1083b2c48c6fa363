//! Short histories with fixed steps, for faults that few random ones meet.

mod crowds;
mod delivery;
mod recoveries;
mod retention;
mod setup;
