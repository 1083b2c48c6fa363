//! The file `origin` in a topic's directory. It names the first incarnation of a topic that has got a new one.
//!
//! Codecs bind frames to the origin, so that a restored topic can read the frames of its earlier lives. The file serves an
//! adoption and the tools that read a directory. A served topic has its origin in its [`TopicSpec`].

use std::path::Path;

use super::{
    Inner, TopicSpec,
    files::{self, Content},
};
use crate::{Result, disk::Disk, identity::Incarnation};

const NAME: &str = "origin";

/// Returns the origin of the topic in `dir`. `None` if the file is missing or invalid: the incarnation then counts.
///
/// # Errors
/// The file cannot be read.
pub fn origin_of(disk: &dyn Disk, dir: &Path) -> Result<Option<Incarnation>> {
    let Content::Bytes(bytes) = files::read(disk, &dir.join(NAME), 32)? else { return Ok(None) };
    Ok(str::from_utf8(&bytes).ok().and_then(|text| text.trim_end().parse().ok()))
}

/// Durably sets or removes the origin of the topic in `dir`.
///
/// # Errors
/// The file cannot be written or removed.
pub fn mark_origin(disk: &dyn Disk, dir: &Path, origin: Option<Incarnation>) -> Result<()> {
    let path = dir.join(NAME);
    match origin {
        Some(id) => {
            files::overwrite(&*files::open_or_create(disk, &path)?, id.to_string().as_bytes(), &path)?
        }
        None => files::unlink(disk, &path)?,
    }
    files::sync_dir(disk, dir)
}

impl Inner {
    /// Writes the file again if it is missing or wrong, as in a shard that has got a partition by a move. Call it under
    /// a guard of the directory.
    pub(super) fn keep_origin(&self, spec: &TopicSpec) {
        if spec.origin.is_none() {
            return;
        }
        let disk = &**self.runtime.disk();
        let paths = self.layout.entry(&spec.name);
        if origin_of(disk, paths.dir()).ok().flatten() != spec.origin
            && let Err(error) = mark_origin(disk, paths.dir(), spec.origin)
        {
            tracing::warn!(topic = %spec.name, %error, "the file `origin` could not be written; the next open tries again");
        }
    }
}
