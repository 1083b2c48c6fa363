//! Tells the copy of a topic's folder from another topic that a user has put under its name.
//!
//! narad-core writes a topic's id to the file `incarnation` in its folder. The list of `folders.rs` has the ids of the
//! copies, so a start also knows an outdated copy, whose topic another owner has deleted or replaced.

use std::{collections::BTreeSet, io, path::Path};

use narad_core::{
    disk::{Disk, FileKind},
    identity::Incarnation,
    internal::DiskExt,
};

use super::tree::{Name, Tree, below};

pub(super) const MARKER: &str = "incarnation";
/// The hexadecimal digits of an id.
const DIGITS: usize = 16;

/// The id of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TopicId(Incarnation);

impl TopicId {
    /// Returns the id in the local folder `dir`.
    pub(super) fn on_disk(disk: &dyn Disk, dir: &Path) -> Option<Self> {
        let marker = dir.join(MARKER);
        disk.metadata(&marker).ok().filter(|found| found.kind == FileKind::File)?;
        disk.read_id(&marker).ok()?.map(Self)
    }

    /// Returns the id that the bucket has for the folder `dir`, if that is in memory.
    pub(super) fn in_tree(tree: &Tree, dir: &str) -> Option<Self> {
        let Name::File(file) = tree.get(&below(dir, MARKER))? else { return None };
        let extent = tree.file(file)?.extents.iter().next()?;
        str::from_utf8(&extent.cut_from(&extent.in_memory()?).bytes).ok()?.trim_end().parse().ok().map(Self)
    }

    /// Returns its entry in the list.
    pub(super) fn entry(&self) -> String {
        below(MARKER, &self.0.to_string())
    }

    /// Returns true if `other` is this id, perhaps damaged. Two random ids share hardly any digit.
    fn resembles(&self, other: &Self) -> bool {
        let differences = self.0.get() ^ other.0.get();
        (0..DIGITS).filter(|digit| (differences >> (4 * digit)) & 0xf == 0).count() > DIGITS / 2
    }
}

/// Returns true if the local folder `dir` has partitions of a topic of which it is no copy. `listed` is the list.
pub(super) fn is_other_topic(
    disk: &dyn Disk,
    root: &Path,
    dir: &str,
    tree: &Tree,
    listed: &BTreeSet<String>,
) -> io::Result<bool> {
    let path = root.join(dir);
    let Some(local) = TopicId::on_disk(disk, &path) else { return Ok(false) };
    let is_stored = match TopicId::in_tree(tree, dir) {
        Some(stored) => stored.resembles(&local),
        None => tree.get(&below(dir, MARKER)).is_some(),
    };
    if is_stored || listed.contains(&local.entry()) {
        return Ok(false);
    }
    Ok(disk.list(&path)?.iter().any(|entry| entry.kind == FileKind::Directory))
}
