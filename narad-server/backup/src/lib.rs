//! Writes and reads backups of a broker's data directory.
//!
//! A backup is a snapshot of the data directory: what a `kill -9` would leave at that instant. So a restored directory
//! recovers as after a crash, and journal, partitions, positions and metadata fit together.
//!
//! ```text
//! <target>/data/…         the files of the data directory
//!          backup.json    the manifest, written last
//! ```
//!
//! This crate is a part of narad-server. Any release can change its items.

mod linked;
mod manifest;
mod report;
mod restore;
mod side_by_side;
mod target;
mod topic_record;
mod write;

pub use self::{
    linked::{damaged_in_backup, damaged_segments},
    manifest::{FileRecord, Manifest},
    report::{BackupReport, BackupState},
    restore::{Restored, UNFINISHED, restore, restore_until, restores},
    side_by_side::copy_side_by_side,
    target::{BackupDir, is_full_path, is_inside},
    topic_record::TopicRecord,
    write::{FROM_BACKUP, Part, Progress, TABLES, clean_up, finish, write, write_part},
};

use manifest::{DATA, MANIFEST};
