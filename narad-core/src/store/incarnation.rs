//! The marker file that ties a topic's directory to one incarnation of the topic.
//!
//! Called under the topic's guard. A directory whose marker names another incarnation is renamed, and never removed
//! here.

use std::path::{Path, PathBuf};

use crate::{
    Error, Result,
    disk::{Disk, FileExt, FileKind},
    identity::Incarnation,
    store::{
        files::{Content, create_dir, kind, open_or_create, overwrite, read, sync_dir, sync_file, unusable},
        layout::{Layout, TopicPaths},
        origin::{mark_origin, origin_of},
    },
};

/// Longer than any marker, so that a longer file is not mistaken for one.
const MARKER_LIMIT: usize = 32;

/// The owner of a topic's directory, according to its marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    /// There is no such directory.
    NoDirectory,
    /// A directory without a marker.
    Unmarked,
    /// A directory with an invalid marker: a crash interrupted its writing, or it was damaged.
    Illegible,
    /// The directory of this incarnation.
    Of(Incarnation),
}

/// Reads the marker.
///
/// # Errors
/// `Unusable` if the directory is a symbolic link or a file, or if the marker is not a regular file.
pub(super) fn owner(disk: &dyn Disk, paths: &TopicPaths) -> Result<Owner> {
    match kind(disk, paths.dir())? {
        None => return Ok(Owner::NoDirectory),
        Some(FileKind::Directory) => {}
        Some(_) => return Err(unusable(paths.dir(), "a topic is a directory, and links are not followed")),
    }
    let marker = paths.marker();
    let bytes = match read(disk, &marker, MARKER_LIMIT)? {
        Content::Missing => return Ok(Owner::Unmarked),
        Content::NoFile => return Err(unusable(&marker, "the incarnation marker is not a regular file")),
        Content::Bytes(bytes) => bytes,
    };
    let text = std::str::from_utf8(&bytes).unwrap_or_default();
    match text.strip_suffix('\n').unwrap_or(text).trim_end_matches('\r').parse() {
        Ok(id) => Ok(Owner::Of(id)),
        Err(_) => {
            tracing::warn!(marker = %marker.display(), "the incarnation marker is invalid");
            Ok(Owner::Illegible)
        }
    }
}

/// Like [`owner`], but returns `Illegible` instead of failing with `Unusable`. For callers that move or list the entry
/// and never open anything in it.
pub(super) fn stated_owner(disk: &dyn Disk, paths: &TopicPaths) -> Result<Owner> {
    match owner(disk, paths) {
        Err(Error::Unusable { .. }) => Ok(Owner::Illegible),
        stated => stated,
    }
}

/// Makes sure that the directory `topics/<name>` exists, durably, and belongs to `id`. The directory of another
/// incarnation is quarantined. Before it is moved, `retire` is called with its id, so that its logs are closed and its
/// consumer state is forgotten before a new directory exists. Returns the previous owner.
pub(super) fn claim(
    disk: &dyn Disk,
    layout: &Layout,
    name: &str,
    id: Incarnation,
    retire: impl FnOnce(Incarnation),
) -> Result<Owner> {
    let paths = layout.topic(name)?;
    let before = owner(disk, &paths)?;
    match before {
        Owner::Of(found) if found == id => {
            settle(disk, &paths)?;
            sync_dir(disk, &layout.topics())?;
            return Ok(before);
        }
        Owner::Of(found) => {
            tracing::error!(topic = name, expected = %id, %found, "the directory belongs to another incarnation");
            retire(found);
            quarantine(disk, layout, name, found)?;
            create_dir(disk, paths.dir())?;
        }
        Owner::Unmarked | Owner::Illegible => {
            tracing::info!(topic = name, incarnation = %id, "adopting a directory without a marker")
        }
        Owner::NoDirectory => _ = create_dir(disk, paths.dir())?,
    }
    sync_dir(disk, &layout.topics())?;
    stamp(disk, &paths, id)?;
    Ok(before)
}

/// Quarantines the directory of `name`, which belongs to incarnation `old`. It is never served.
pub(super) fn quarantine(disk: &dyn Disk, layout: &Layout, name: &str, old: Incarnation) -> Result<PathBuf> {
    let to = set_aside(disk, layout, layout.topic(name)?.dir(), layout.quarantine(name, old))?;
    tracing::error!(topic = name, incarnation = %old, to = %to.display(), "quarantined a directory");
    Ok(to)
}

/// Durably renames a topic's directory to the first free path in `places`.
pub(super) fn set_aside(
    disk: &dyn Disk,
    layout: &Layout,
    dir: &Path,
    places: impl Iterator<Item = PathBuf>,
) -> Result<PathBuf> {
    for to in places {
        if kind(disk, &to)?.is_some() {
            continue;
        }
        disk.rename(dir, &to).map_err(|error| Error::io("rename", dir, error))?;
        sync_dir(disk, &layout.topics())?;
        return Ok(to);
    }
    Err(unusable(dir, "no free name to set it aside under"))
}

/// Marks a directory with the incarnation `id`, which must be unused. This keeps a topic of the same name from taking
/// the directory over by accident.
///
/// # Errors
/// The marker cannot be written.
pub fn mark_directory(disk: &dyn Disk, dir: &Path, id: Incarnation) -> Result<()> {
    stamp(disk, &TopicPaths::at(dir), id)
}

/// Writes the marker in place, without a temporary file. An incomplete marker names no incarnation, the directory
/// cannot hold records yet, and the next claim writes the marker again. So neither a crash nor a full disk leaves
/// anything to clean up.
pub(super) fn stamp(disk: &dyn Disk, paths: &TopicPaths, id: Incarnation) -> Result<()> {
    let marker = paths.marker();
    let io = |op, error| Error::io(op, &marker, error);
    let file = open_or_create(disk, &marker)?;
    let text = id.to_string();
    let write = || {
        file.write_all_at(text.as_bytes(), 0).map_err(|(_, error)| io("write", error))?;
        file.set_len(text.len() as u64).map_err(|error| io("truncate", error))?;
        file.sync_data().map_err(|error| io("fsync", error))
    };
    if let Err(error) = write() {
        // The marker may be readable now and gone after a power loss, and a later sync would not report that.
        let _ = file.set_len(0);
        return Err(error);
    }
    sync_dir(disk, paths.dir())
}

/// Gives the directory of `former` the incarnation `id`. After a crash or a failure, it has one of the two.
pub(super) fn renew(disk: &dyn Disk, paths: &TopicPaths, former: Incarnation, id: Incarnation) -> Result<()> {
    mark_origin(disk, paths.dir(), origin_of(disk, paths.dir())?.or(Some(former)))?;
    let marker = paths.marker();
    overwrite(&*open_or_create(disk, &marker)?, id.to_string().as_bytes(), &marker)
}

/// Makes an existing marker durable, and the names next to it: the process that created them may have died before that.
/// If a power loss removed the marker, the next topic of that name would take over the records.
pub(super) fn settle(disk: &dyn Disk, paths: &TopicPaths) -> Result<()> {
    sync_file(disk, &paths.marker())?;
    sync_dir(disk, paths.dir())
}
