//! Reads and writes the file `damage` in a partition's directory.

use std::{ffi::OsStr, path::Path};

use super::known::Known;
use crate::{
    disk::{
        Disk,
        files::{stat, sync_dir, unlink},
    },
    error::Result,
    log::replace::{read_state, write_state},
};

const NAME: &str = "damage";
/// What a failed write leaves, for example on a full disk. It shows that the file may lack something.
const UNFINISHED: &str = "damage.tmp";
/// Room for about 250,000 ranges. A larger file counts as damaged.
const MAX_BYTES: usize = 4 << 20;

/// Returns true for the name of the file, finished or not.
pub(in crate::log) fn is_damage_file(name: &OsStr) -> bool {
    name == NAME || name == UNFINISHED
}

/// Returns the content of the file, and true if it is whole and its last write has finished.
pub(super) fn read(disk: &dyn Disk, dir: &Path) -> (Known, bool) {
    let content = read_state(disk, &dir.join(NAME), MAX_BYTES).ok().flatten();
    // Four zeros have a valid checksum, but no empty file is ever written.
    let known = content.filter(|content| !content.is_empty()).and_then(|content| Known::decode(&content));
    let is_whole = known.is_some() && matches!(stat(disk, &dir.join(UNFINISHED)), Ok(None));
    (known.unwrap_or_default(), is_whole)
}

/// Durably replaces the file. Removes it if nothing is lost.
pub(super) fn write(disk: &dyn Disk, dir: &Path, known: &Known) -> Result<()> {
    let content = known.encode();
    if !content.is_empty() {
        return write_state(disk, &dir.join(NAME), &content);
    }
    unlink(disk, &dir.join(NAME))?;
    unlink(disk, &dir.join(UNFINISHED))?;
    sync_dir(disk, dir)
}
