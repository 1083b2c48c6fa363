//! Keeps the journals that the open one has replaced, until no log needs them. Reads them again when their files change.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use super::{
    Journal,
    entry::Entry,
    folders::{Folder, Found, Places},
    stamp::{JournalId, Kind, Stamp, StampFile},
};
use crate::{
    disk::{
        Disk, FileKind, Metadata,
        files::{list_if_there, stat, sync_dir, unlink, unusable},
    },
    error::{Error, Result},
    format::Record,
    identity::LogIdentity,
    log::files::{HWM, UNSYNCED},
    runtime::Runtime,
    segment::DecodedFrame,
    sync::Mutex,
};

/// A repair can keep the lengths and times of the files. It is found after this long.
const READ_AGAIN: Duration = Duration::from_secs(30);

/// The journals that take no commits any more.
pub(super) struct Former {
    runtime: Runtime,
    pub(super) places: Places,
    /// The id and the folder of the open journal.
    open: (JournalId, PathBuf),
    /// Held while the files are read or removed.
    turn: Mutex<()>,
    known: Mutex<Arc<Known>>,
}

/// The result of one reading.
#[derive(Default)]
pub(super) struct Known {
    pub(super) found: Found,
    files: Files,
    at: Duration,
}

type Files = Vec<(OsString, Option<Metadata>)>;

impl Known {
    fn is_empty(&self) -> bool {
        self.found.folders.iter().all(Folder::is_blank) && self.found.absent().next().is_none()
    }
}

impl Former {
    pub(super) fn new(
        runtime: &Runtime,
        places: Places,
        open: (JournalId, PathBuf),
        found: Found,
    ) -> Result<Self> {
        let former =
            Self { runtime: runtime.clone(), places, open, turn: Mutex::default(), known: Mutex::default() };
        former.learn(found, Files::new())?;
        Ok(former)
    }

    fn known(&self) -> Arc<Known> {
        Arc::clone(&self.known.lock())
    }

    fn learn(&self, found: Found, files: Files) -> Result<Arc<Known>> {
        found.check_format()?;
        let known = Arc::new(Known { found, files, at: self.runtime.clock().monotonic() });
        *self.known.lock() = Arc::clone(&known);
        Ok(known)
    }

    /// Returns what the folders have now.
    pub(super) fn look(&self) -> Result<Arc<Known>> {
        let _turn = self.turn.lock();
        let known = self.known();
        let files = self.files()?;
        if files == known.files && self.runtime.clock().monotonic().saturating_sub(known.at) < READ_AGAIN {
            return Ok(known);
        }
        self.learn(self.read()?, files)
    }

    fn read(&self) -> Result<Found> {
        Found::read(&**self.runtime.disk(), &self.places, Some((self.open.0, &self.open.1)))
    }

    fn files(&self) -> Result<Files> {
        let disk = &**self.runtime.disk();
        let mut files = Files::new();
        for dir in self.places.folders(disk)?.into_iter().filter(|dir| *dir != self.open.1) {
            for name in own_files(disk, &dir)? {
                files.push((name.clone(), stat(disk, &dir.join(name))?));
            }
        }
        Ok(files)
    }

    pub(super) fn has_entries(&self, log: &LogIdentity) -> bool {
        self.known().found.folders.iter().any(|folder| !folder.remains.entries_of(log).is_empty())
    }

    fn clear(&self) -> Result<()> {
        let _turn = self.turn.lock();
        let disk = &**self.runtime.disk();
        let found = self.read()?;
        // A mark stays, so that a copy which comes back later does not count as foreign.
        for mark in found.marks.iter().filter(|mark| mark.kind == Kind::Open) {
            StampFile::new(&self.places.marks, Some(*mark))
                .set(disk, Stamp { kind: Kind::Closed, ..*mark })?;
        }
        for Folder { dir, .. } in found.folders.iter().filter(|folder| !folder.is_foreign) {
            let (stamps, others): (Vec<_>, Vec<_>) =
                own_files(disk, dir)?.into_iter().partition(|name| Stamp::parse(name).is_some());
            // Without its stamp, the rest of a journal could pass for a whole one.
            for names in [others, stamps] {
                names.iter().try_for_each(|name| unlink(disk, &dir.join(name)))?;
                sync_dir(disk, dir)?;
            }
            if *dir != self.places.home {
                // This fails if it has files of others.
                _ = disk.remove_dir(dir);
            }
        }
        self.learn(self.read()?, Files::new()).map(drop)
    }
}

/// Returns the names of a journal's files in `dir`, in order.
fn own_files(disk: &dyn Disk, dir: &Path) -> Result<Vec<OsString>> {
    let is_of_segment = |name: &OsString| {
        name.as_encoded_bytes().get(..20).is_some_and(|digits| digits.iter().all(u8::is_ascii_digit))
    };
    let entries = list_if_there(disk, dir)?.into_iter().filter(|entry| entry.kind == FileKind::File);
    let mut names: Vec<_> = entries.map(|entry| entry.name).collect();
    names.retain(|name| {
        is_of_segment(name) || name == HWM || name == UNSYNCED || Stamp::parse(name).is_some()
    });
    names.sort();
    Ok(names)
}

impl Journal {
    /// Returns what is wrong with the journal's files: they are gone, foreign, older, cut or damaged. The logs that need
    /// them fail to open with `Missing`, until the files are back or you call [`Log::accept_loss`](crate::log::Log::accept_loss).
    /// Other logs work as usual. Touches no file.
    pub fn loss(&self) -> Option<Error> {
        let former = &self.shared().lineage.former;
        former.known().found.trouble().map(|trouble| unusable(&former.places.home, trouble))
    }

    /// Deletes what is left of the journals that this one has replaced after a [`loss`](Self::loss). Call it once all
    /// your logs have been opened: it takes their records from the others. The next open then uses the journal's own
    /// folder again. A foreign journal stays, until you remove it. Does nothing if there was no loss.
    ///
    /// # Errors
    /// `Io`; call it again then. `Closed`.
    pub fn clear_loss(&self) -> Result<()> {
        self.shared().log.check_open_for_reads()?;
        if self.has_former() { self.shared().lineage.former.clear() } else { Ok(()) }
    }

    /// Returns true if [`clear_loss`](Self::clear_loss) may have work to do.
    pub(crate) fn has_former(&self) -> bool {
        !self.shared().lineage.former.known().is_empty()
    }

    /// Returns the plain records of `log` that the replaced journals had when they were last read. Touches no file.
    pub(crate) fn former_records(&self, log: &LogIdentity) -> Vec<Record> {
        let known = self.shared().lineage.former.known();
        let own = known.found.folders.iter().filter(|folder| !folder.is_foreign);
        let entries = own.flat_map(|folder| folder.remains.entries_of(log));
        let mut records = Vec::new();
        for Entry { first, count, stored, .. } in entries.filter(|entry| !entry.is_encrypted) {
            let frame = DecodedFrame::of_batch(*first, *count, stored.clone());
            records.extend(frame.entries().filter_map(|(offset, _)| frame.record(offset).ok()));
        }
        records
    }

    /// Returns true if a log whose `hwm` has `named` gets its entries from the journal that is open.
    pub(crate) fn answers_to(&self, named: JournalId) -> bool {
        self.shared().lineage.id.answers_to(named)
    }

    /// Returns true if `named` is a journal that this one has replaced.
    pub(crate) fn has_replaced(&self, named: JournalId) -> bool {
        let known = self.shared().lineage.former.known();
        known.found.folder_of(named).is_some()
            || known.found.marks.iter().any(|mark| mark.id.answers_to(named))
    }
}
