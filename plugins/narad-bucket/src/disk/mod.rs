//! A directory that survives the loss of its machine.
//!
//! [`BucketDisk`] gives narad-core a directory whose content is in a bucket. The local files are a copy. Every change
//! of the directory goes to a log in the bucket, in order. So the bucket always has the directory as it was a moment
//! ago, as if the process had been killed then. When a sync returns, the bucket has the file. The exceptions are the
//! state files of narad-core and the files in [`Options::lazy_sync`](crate::Options::lazy_sync).
//!
//! # How it works
//!
//! | object | content |
//! | --- | --- |
//! | `log/…` | [`SharedLog`]: the changes since the last checkpoint |
//! | `state/<session>/<n>` | a checkpoint: the names of all files, and in which objects their content is |
//! | `data/<session>/<n>` | content of files |
//!
//! A process that takes the directory over reads the last checkpoint and the changes after it. It fetches the content
//! of a file when it is needed.
//!
//! A checkpoint is made while files change, so it may have parts of later changes. That does no harm: the log has these
//! changes too, and applying them again gives the same content.
//!
//! A process that starts again on its old directory reuses its segments. They only grow, so the part in the last
//! checkpoint is still valid, and the log has the rest. Two rules keep this true. After a segment is truncated, its
//! next write waits until the bucket has the truncation. After a segment is removed or renamed, a new segment waits
//! until the bucket has that change.

mod change;
mod checkpoint;
mod content;
mod evict;
mod excluded;
mod extents;
mod figures;
mod file;
mod handle;
mod manifest;
mod note;
mod restore;
mod send;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;
mod tree;

use self::handle::id_of;
pub use self::{
    figures::Figures,
    handle::{BucketDisk, Local},
    snapshot::BucketSnapshot,
};
