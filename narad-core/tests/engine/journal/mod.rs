//! The tests of the journal: one fsync for many logs.

mod commits;
mod histories;
mod positions;
mod recovery;
mod removals;
mod rig;
mod store;
mod tails;
