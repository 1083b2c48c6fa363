//! Lists a directory recursively for a snapshot.

use std::{
    io,
    path::{Path, PathBuf},
};

use crate::disk::{Disk, FileKind, Metadata, named};

/// The entries below a directory. All paths are relative to it, and parents come before their children.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) dirs: Vec<PathBuf>,
    pub(super) files: Vec<(PathBuf, Metadata)>,
    /// Links, sockets and the like.
    pub(super) others: Vec<PathBuf>,
}

/// Lists the directory `root` without the paths that `skips` selects.
pub(super) fn walk(disk: &dyn Disk, root: &Path, skips: &dyn Fn(&Path) -> bool) -> io::Result<Found> {
    let mut found = Found::default();
    let mut open = vec![PathBuf::new()];
    while let Some(dir) = open.pop() {
        let mut entries = disk.list(&root.join(&dir)).map_err(named(&dir))?;
        entries.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        for entry in entries {
            let path = dir.join(entry.name);
            match entry.kind {
                _ if skips(&path) => {}
                FileKind::Directory => {
                    found.dirs.push(path.clone());
                    open.push(path);
                }
                FileKind::File => {
                    let metadata = disk.metadata(&root.join(&path)).map_err(named(&path))?;
                    found.files.push((path, metadata));
                }
                FileKind::Other => found.others.push(path),
            }
        }
    }
    Ok(found)
}
