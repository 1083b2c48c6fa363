//! Online backups of the broker, and restores of a single topic. narad-backup handles the backup files.

mod job;
mod one_topic;

pub(crate) use self::{job::Backups, one_topic::Restores};
pub use crate::shard::separate_topic;
pub use narad_backup::{
    BackupDir, BackupReport, BackupState, Manifest, Restored, copy_side_by_side, damaged_segments, restore,
};
