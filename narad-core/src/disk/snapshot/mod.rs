//! Takes a snapshot of a directory: all its files as they are at one instant, as a `kill -9` would leave them.
//!
//! The broker keeps running while the snapshot is read. [`SnapshotDisk`] saves what a change would destroy:
//!
//! | change | what is kept |
//! | --- | --- |
//! | a write or a truncation | the old bytes, in memory, unless they were read already |
//! | the removal or replacement of a file | its bytes if it is small, otherwise an open descriptor |
//! | a rename | the new name |
//!
//! So nothing is left behind if the process dies. All of this is bounded. If a limit is reached, the disk is full or
//! anything else fails, the snapshot is aborted and the change proceeds normally.

mod disk;
mod file;
mod old_bytes;
mod reader;
mod state;
mod walk;

pub(crate) use disk::SnapshotDisk;
pub use reader::{Snapshot, SnapshotAbort, SnapshotFile, SnapshotReader};
