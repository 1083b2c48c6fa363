//! The format in which the bucket's log stores changes to a directory.

use bytes::Bytes;
use prost::{Message, Oneof};

/// The payload of a log entry: a run of consecutive changes.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Changes {
    /// The number of the first change. Numbering continues across owners. In the confirmation of a checkpoint, it is the
    /// first change that the checkpoint lacks, or 0 from an older release.
    #[prost(uint64, tag = "1")]
    pub(super) first: u64,
    /// The time of the changes, in Unix milliseconds.
    #[prost(int64, tag = "2")]
    pub(super) unix_ms: i64,
    #[prost(message, repeated, tag = "3")]
    pub(super) changes: Vec<Change>,
    /// Confirms the writing session's checkpoint with this number. An unconfirmed checkpoint is ignored, because its
    /// owner may already have been replaced.
    #[prost(uint64, optional, tag = "4")]
    pub(super) checkpoint: Option<u64>,
}

/// One change. `None` means that a newer version wrote a kind of change that is unknown here.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Change {
    #[prost(oneof = "Kind", tags = "1, 2, 3, 4, 5, 6, 7")]
    pub(super) kind: Option<Kind>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum Kind {
    #[prost(string, tag = "1")]
    CreateDir(String),
    #[prost(message, tag = "2")]
    CreateFile(CreateFile),
    #[prost(message, tag = "3")]
    Write(Write),
    #[prost(message, tag = "4")]
    SetLen(SetLen),
    #[prost(message, tag = "5")]
    Rename(Rename),
    /// Removes a file or an empty directory.
    #[prost(string, tag = "6")]
    Remove(String),
    /// Excludes a directory from the bucket: its content stays on the owner's disk.
    #[prost(message, tag = "7")]
    Exclude(Exclude),
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct CreateFile {
    #[prost(string, tag = "1")]
    pub(super) path: String,
    /// Later changes name the file by this number, because its path can change.
    #[prost(uint64, tag = "2")]
    pub(super) file: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Write {
    #[prost(uint64, tag = "1")]
    pub(super) file: u64,
    #[prost(uint64, tag = "2")]
    pub(super) at: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) content: Bytes,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct SetLen {
    #[prost(uint64, tag = "1")]
    pub(super) file: u64,
    #[prost(uint64, tag = "2")]
    pub(super) len: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Rename {
    #[prost(string, tag = "1")]
    pub(super) from: String,
    #[prost(string, tag = "2")]
    pub(super) to: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Exclude {
    #[prost(string, tag = "1")]
    pub(super) path: String,
    /// Identifies the directory, because several machines can have one of that name. 0 if none was created yet.
    #[prost(fixed64, tag = "2")]
    pub(super) id: u64,
}

impl Kind {
    /// Returns the memory that the change takes.
    pub(super) fn cost(&self) -> usize {
        let content = if let Self::Write(write) = self { write.content.len() } else { 0 };
        content + size_of::<Change>()
    }
}
