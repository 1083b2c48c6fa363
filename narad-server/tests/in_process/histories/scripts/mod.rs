//! Short histories with fixed steps, for faults that few random ones meet.

mod crowds;
mod delivery;
mod late_readers;
mod recoveries;
mod restarts;
mod retention;
mod setup;
mod stuck;
