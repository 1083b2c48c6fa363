//! Stamps: empty files whose names say which journal a folder has, where it begins, and how far it must reach.
//!
//! A stamp changes by a rename. So it is never half written, and needs no room on a full disk.

use std::{
    ffi::OsStr,
    fmt,
    hash::{BuildHasher, RandomState},
    path::{Path, PathBuf},
};

use crate::{
    disk::{
        Disk, DiskExt,
        files::{list_if_there, open_or_create, sync_dir},
        if_there,
    },
    error::{Error, Result},
    format::Offset,
};

/// The bits of an id below its generation. The lowest is the flag of [`JournalId::has_upgraded`].
const RANDOM_BITS: u32 = 40;
const LAST_GENERATION: u64 = (1 << (63 - RANDOM_BITS)) - 1;

/// The identity of a journal, in 63 bits. It is greater than those of the journals that it has replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct JournalId(pub(in crate::log) u64);

impl JournalId {
    /// Stands for any journal of release 0.5.0, which gave them no id.
    pub(in crate::log) const UNNAMED: Self = Self(0);

    /// Draws the id of a journal that follows `newest`.
    pub(super) fn after(newest: Option<Self>, has_upgraded: bool) -> Self {
        let generation = (newest.map_or(0, |id| id.0 >> RANDOM_BITS) + 1).min(LAST_GENERATION);
        let random = (RandomState::new().hash_one(generation) >> (64 - RANDOM_BITS)) & !1;
        Self((generation << RANDOM_BITS) | random | u64::from(has_upgraded))
    }

    /// Returns true if the journal had segments before it got its id.
    fn has_upgraded(self) -> bool {
        self.0 & 1 == 1
    }

    /// Returns true if this is the journal of a log whose `hwm` has `named`.
    pub(super) fn answers_to(self, named: Self) -> bool {
        self == named || (named == Self::UNNAMED && self.has_upgraded())
    }
}

impl fmt::Display for JournalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// What a stamp says about its offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// In the journal's folder: no log needs the commits before it.
    Start,
    /// A mark: the journal ended there when it was closed, and no log needed it.
    Closed,
    /// A mark: the journal has reached it.
    Open,
}

impl Kind {
    fn extension(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Closed => "closed",
            Self::Open => "open",
        }
    }
}

/// The content of a name. Of two stamps of one journal, the greater counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stamp {
    pub(super) id: JournalId,
    pub(super) offset: Offset,
    pub(super) kind: Kind,
    /// The commit time of the record before `offset`, or 0. It tells the journal's segments from those of another.
    pub(super) unix_ms: u64,
}

impl Stamp {
    pub(super) fn name(&self) -> String {
        format!("{}-{}-{}.{}", self.id, self.offset, self.unix_ms, self.kind.extension())
    }

    /// Returns `None` for any other name.
    pub(super) fn parse(name: &OsStr) -> Option<Self> {
        let (stem, extension) = name.to_str()?.split_once('.')?;
        let kind =
            [Kind::Start, Kind::Closed, Kind::Open].into_iter().find(|one| one.extension() == extension)?;
        let mut parts = stem.split('-');
        let id = JournalId(u64::from_str_radix(parts.next()?, 16).ok().filter(|id| id >> 63 == 0)?);
        let offset = Offset::new(parts.next()?.parse().ok()?)?;
        let stamp = Self { id, offset, kind, unix_ms: parts.next()?.parse().ok()? };
        (*name == *stamp.name()).then_some(stamp)
    }
}

/// Returns the starts in `dir`, one for each journal.
pub(super) fn starts_in(disk: &dyn Disk, dir: &Path) -> Result<Vec<Stamp>> {
    stamps_in(disk, dir, |kind| kind == Kind::Start)
}

/// Returns the marks in `dir`, one for each journal.
pub(super) fn marks_in(disk: &dyn Disk, dir: &Path) -> Result<Vec<Stamp>> {
    stamps_in(disk, dir, |kind| kind != Kind::Start)
}

fn stamps_in(disk: &dyn Disk, dir: &Path, is_wanted: fn(Kind) -> bool) -> Result<Vec<Stamp>> {
    let entries = list_if_there(disk, dir)?;
    let mut stamps: Vec<_> = entries.iter().filter_map(|entry| Stamp::parse(&entry.name)).collect();
    stamps.retain(|stamp| is_wanted(stamp.kind));
    stamps.sort_by_key(|stamp| std::cmp::Reverse(*stamp));
    stamps.dedup_by_key(|stamp| stamp.id);
    Ok(stamps)
}

/// The file of a stamp.
#[derive(Debug)]
pub(super) struct StampFile {
    dir: PathBuf,
    /// The name that it has; `None` until it is created.
    stamp: Option<Stamp>,
    /// False for a name that an earlier process has given, too. It may have died before its sync.
    is_durable: bool,
}

impl StampFile {
    pub(super) fn new(dir: &Path, stamp: Option<Stamp>) -> Self {
        Self { dir: dir.to_owned(), stamp, is_durable: false }
    }

    pub(super) fn stamp(&self) -> Option<Stamp> {
        self.stamp
    }

    /// Durably gives the file the name of `next`. Creates it and its directory if it is missing.
    pub(super) fn set(&mut self, disk: &dyn Disk, next: Stamp) -> Result<()> {
        if self.stamp != Some(next) {
            let to = self.dir.join(next.name());
            let renamed =
                self.stamp.map_or(Ok(None), |from| if_there(disk.rename(&self.dir.join(from.name()), &to)));
            if renamed.map_err(|error| Error::io("rename", &to, error))?.is_none() {
                disk.create_dir_all_durable(&self.dir)
                    .map_err(|error| Error::io("mkdir", &self.dir, error))?;
                open_or_create(disk, &to)?;
            }
            self.stamp = Some(next);
            self.is_durable = false;
        }
        if !self.is_durable {
            sync_dir(disk, &self.dir)?;
            self.is_durable = true;
        }
        Ok(())
    }
}
