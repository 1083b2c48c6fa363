//! The interface to the file system: every call that the engine makes to a disk.
//!
//! The engine accesses files only through [`Disk`] and [`File`], so a simulated disk can make any call fail, tear or
//! return wrong data. Nothing here knows the frame format.

#[cfg(feature = "engine")]
mod descriptors;
mod ext;
#[cfg_attr(not(feature = "engine"), allow(dead_code, reason = "plugin directories need only a few of them"))]
pub(crate) mod files;
#[cfg(feature = "engine")]
mod fullness;
#[cfg(feature = "engine")]
mod lock;
mod os;
#[cfg(feature = "engine")]
mod read_throttle;
#[cfg(feature = "engine")]
mod reclaim;
#[cfg(feature = "engine")]
mod reserve;
#[cfg(feature = "engine")]
mod snapshot;
mod traits;

pub(crate) use self::internal::*;
#[cfg(feature = "engine")]
pub(crate) use descriptors::DescriptorHolder;
#[cfg(feature = "engine")]
pub(crate) use lock::{check_unlocked, lock_dir};
pub use os::OsDisk;
#[cfg(feature = "engine")]
pub(crate) use read_throttle::{ReadThrottle, ThrottledFile};
#[cfg(feature = "engine")]
pub(crate) use reclaim::{Doomed, Reclaimer};
#[cfg(feature = "engine")]
pub(crate) use reserve::{Reserves, may_use_reserve};
#[cfg(feature = "engine")]
pub(crate) use snapshot::SnapshotDisk;
pub use traits::{Access, DirEntry, Disk, File, FileId, FileKind, Metadata, OpenMode};

/// What [`crate::internal`] shows of this module.
pub(crate) mod internal {
    #[cfg(feature = "engine")]
    pub use super::reserve::{sparing_reserve, with_reserve};
    #[cfg(feature = "engine")]
    pub use super::snapshot::{Snapshot, SnapshotAbort, SnapshotFile, SnapshotReader};
    pub use super::{
        ext::{DiskExt, FileExt, if_there, named, parent_of},
        traits::Replica,
    };
}
