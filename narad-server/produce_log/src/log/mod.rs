//! The files of the produce log: its records, its checkpoint and its commit notes. Knows nothing of lanes.

pub(crate) mod checkpoint;
pub(crate) mod commit_notes;
pub(crate) mod destination;
pub(crate) mod dispatched;
pub(crate) mod heal;
pub(crate) mod parked;
pub(crate) mod retention;
