//! Makes the local directory match the tree at a start. Reads no content: each later read checks what it gets.

use std::{collections::BTreeSet, io, path::Path};

use narad_core::{
    disk::{Disk, FileKind, Metadata, OpenMode},
    internal::DiskExt,
};

use super::{
    copy::complete,
    excluded, folders,
    markers::is_other_topic,
    state::{SET_ASIDE, is_local_only, is_of_file_system},
    tree::{FileState, Name, Tree, below, is_index, is_segment},
};

/// Which local copies a start keeps. It drops those that can differ from the bucket without being damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Keep {
    /// Another machine has changed the directory since this one did. Segments stay if their length has not changed,
    /// because the bucket may have lost them.
    Sealed,
    /// The last process here has died, so other files can have changes that the bucket never got.
    Segments,
    Everything,
}

impl Keep {
    fn includes(self, file: &FileState, local_len: impl FnOnce() -> Option<u64>) -> bool {
        match self {
            Self::Sealed => file.is_segment() && local_len() == Some(file.len),
            Self::Segments => file.is_segment(),
            Self::Everything => true,
        }
    }
}

/// What a start knows about the local directory.
struct Known {
    keep: Keep,
    may_be_ahead: bool,
    /// The folders that were copies of the bucket when the last process here ended.
    copies: BTreeSet<String>,
}

/// Returns what a local directory holds, except for the files that belong to the machine.
pub(super) fn walk_all(disk: &dyn Disk, root: &Path) -> io::Result<Vec<(String, Metadata)>> {
    let mut found = Vec::new();
    for entry in disk.list(root)? {
        let name = entry.name.to_str().ok_or_else(|| io::Error::other("a name is not valid UTF-8"))?;
        if !is_local_only(name) {
            found.extend(excluded::walk(disk, root, name)?);
        }
    }
    Ok(found)
}

/// Like [`walk_all`], for a new bucket. Directories that were excluded from a previous bucket are included in this one.
pub(super) fn files_of(disk: &dyn Disk, root: &Path) -> io::Result<Vec<(String, Metadata)>> {
    let found = walk_all(disk, root)?;
    for (path, _) in found.iter().filter(|(_, metadata)| metadata.kind == FileKind::Directory) {
        excluded::unmark(disk, &root.join(path))?;
    }
    Ok(found)
}

/// Makes the local directory match the tree. Returns the directories whose content stays here. If the directory
/// `may_be_ahead` of the bucket, segments with bytes that the bucket lacks are set aside.
pub(super) fn reconcile(
    disk: &dyn Disk,
    root: &Path,
    tree: &mut Tree,
    keep: Keep,
    may_be_ahead: bool,
) -> io::Result<Vec<String>> {
    let mut originals = Vec::new();
    let known = Known { keep, may_be_ahead, copies: folders::read(disk, root) };
    reconcile_dir(disk, root, "", tree, &known, &mut originals)?;
    for (path, _) in tree.names().filter(|(_, name)| *name == Name::Dir) {
        match disk.create_dir(&root.join(path)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(originals)
}

fn reconcile_dir(
    disk: &dyn Disk,
    root: &Path,
    dir: &str,
    tree: &mut Tree,
    known: &Known,
    originals: &mut Vec<String>,
) -> io::Result<()> {
    let Known { keep, may_be_ahead, .. } = *known;
    for entry in disk.list(&root.join(dir))? {
        let name = entry.name.to_string_lossy();
        if is_of_file_system(&name) || (dir.is_empty() && is_local_only(&name)) {
            continue;
        }
        let path = root.join(dir).join(&entry.name);
        let name = below(dir, &name);
        let is_dir = entry.kind == FileKind::Directory;
        let marked = if is_dir { excluded::id_of(disk, &path)? } else { None };
        let expected = tree.excluded_id(&name).filter(|_| is_dir);
        // No other machine has had the bucket since, so this is the directory, and the disk has lost its marker.
        if let (None | Some(0), Some(id @ 1..), Keep::Segments | Keep::Everything) = (marked, expected, keep)
            && !disk.list(&path)?.is_empty()
        {
            tracing::warn!(path = %path.display(), "the file {} was damaged, and is written again", excluded::MARKER);
            excluded::write_marker(disk, &path, id)?;
            originals.push(name);
            continue;
        }
        if marked.is_some() && marked == expected {
            originals.push(name);
            continue;
        }
        // The directory has since moved to the bucket or to another machine, or a user has added the entry.
        let is_unknown = dir.is_empty() && tree.get(&name).is_none() && !tree.is_excluded(&name);
        if marked.is_some() || expected.is_some() || is_unknown {
            set_aside(disk, root, &path)?;
            continue;
        }
        if is_dir {
            let is_copy = tree.get(&name) == Some(Name::Dir) || known.copies.contains(&name);
            let is_copy = is_copy && !is_other_topic(disk, root, &name, tree, &known.copies)?;
            if !is_copy && has_files(disk, &path)? {
                // In its place, it would get the files of the bucket's folder.
                if tree.get(&name).is_some() {
                    set_aside(disk, root, &path)?;
                } else {
                    set_aside_or_leave(disk, root, &path)?;
                }
                continue;
            }
            reconcile_dir(disk, root, &name, tree, known, originals)?;
            // A file system may be mounted there.
            if tree.get(&name) != Some(Name::Dir) && disk.list(&path)?.is_empty() {
                disk.remove_dir(&path)?;
            }
            continue;
        }
        if may_be_ahead && is_segment(&name) && !is_index(&name) {
            let stored = if let Some(Name::File(file)) = tree.get(&name) { tree.file(file) } else { None };
            if disk.metadata(&path)?.len > stored.map_or(0, |file| file.len) {
                set_aside(disk, root, &path)?;
                continue;
            }
        }
        let is_completed = |file: &FileState| {
            keep.includes(file, || disk.metadata(&path).ok().map(|local| local.len))
                && disk.open(&path, OpenMode::ReadWrite).and_then(|copy| complete(&*copy, file)).is_ok()
        };
        match tree.get(&name) {
            Some(Name::File(file)) if tree.file(file).is_some_and(is_completed) => _ = tree.add_copy(file),
            Some(_) => disk.remove_file(&path)?,
            None => {
                tracing::warn!(path = %path.display(), "removed, because the bucket does not have it");
                disk.remove_file(&path)?;
            }
        }
    }
    Ok(())
}

/// Returns true if there is a file at any depth of `dir`.
fn has_files(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    for entry in disk.list(dir)? {
        if is_of_file_system(&entry.name.to_string_lossy()) {
            continue;
        }
        if entry.kind != FileKind::Directory || has_files(disk, &dir.join(&entry.name))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Sets a folder aside that a user has added. It stays if it is on another file system, or if the disk is full.
fn set_aside_or_leave(disk: &dyn Disk, root: &Path, path: &Path) -> io::Result<()> {
    use io::ErrorKind::{CrossesDevices, QuotaExceeded, ResourceBusy, StorageFull};
    match set_aside(disk, root, path) {
        Err(error) if matches!(error.kind(), CrossesDevices | ResourceBusy | StorageFull | QuotaExceeded) => {
            tracing::warn!(path = %path.display(), %error, "this is not a copy of what the bucket has; it stays in place");
            Ok(())
        }
        outcome => outcome,
    }
}

/// Moves an entry that the bucket does not have out of the way.
fn set_aside(disk: &dyn Disk, root: &Path, path: &Path) -> io::Result<()> {
    let folder = root.join(SET_ASIDE);
    disk.create_dir_all_durable(&folder)?;
    let name = path.file_name().unwrap_or_default();
    let free = (0u32..).map(|n| {
        let mut numbered = name.to_owned();
        numbered.push(if n == 0 { String::new() } else { format!("-{n}") });
        folder.join(numbered)
    });
    for place in free {
        match disk.metadata(&place) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                disk.rename(path, &place)?;
                tracing::warn!(path = %path.display(), to = %place.display(), "this is not a copy of what the bucket has; it was set aside");
                return Ok(());
            }
            Err(error) => return Err(error),
            Ok(_) => {}
        }
    }
    Ok(())
}
