//! Chooses the folder that a journal writes to, and keeps its stamps.
//!
//! It never writes to a folder that lacks something, or in which another journal is expected. The right files may still
//! come back there. A new journal with a new id takes the commits instead.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{
    Shared,
    folders::{Folder, Found, Places, STAND_IN},
    former::Former,
    mark::Mark,
    stamp::{JournalId, Kind, Stamp, StampFile, starts_in},
};
use crate::{disk::files::unusable, error::Result, format::Offset, runtime::Runtime, sync::Mutex};

/// The journal that takes the commits of this process, and those that it has replaced.
pub(super) struct Lineage {
    pub(super) id: JournalId,
    pub(super) dir: PathBuf,
    /// No log needed the commits below this offset at the open.
    pub(super) from: Offset,
    start: Mutex<StampFile>,
    /// `None` in a replica, which notices a loss by itself, and would pay for each change.
    pub(super) mark: Option<Arc<Mark>>,
    pub(super) former: Former,
}

impl Lineage {
    /// Reads all folders, and gives the chosen one its stamps. Also returns what that has, unless it is a new stand-in.
    pub(super) fn open(runtime: &Runtime, places: Places) -> Result<(Self, Option<Folder>)> {
        let disk = &**runtime.disk();
        let mut found = Found::read(disk, &places, None)?;
        found.check_format()?;
        let own = found.folders.iter().filter(|folder| !folder.is_foreign).filter_map(Folder::id);
        let newest = own.chain(found.marks.iter().map(|mark| mark.id)).max();
        let chosen = choose(&found, newest).map(|index| found.folders.remove(index));
        let stamped = chosen.as_ref().and_then(|folder| folder.start);
        let start = stamped.unwrap_or_else(|| Stamp {
            id: JournalId::after(newest, chosen.as_ref().is_some_and(Folder::has_segments)),
            offset: chosen.as_ref().map_or(Offset::ZERO, |folder| folder.summary.oldest_offset),
            kind: Kind::Start,
            unix_ms: 0,
        });
        let id = start.id;
        let stand_in = || places.marks.join(format!("{STAND_IN}{id}"));
        let dir = chosen.as_ref().map_or_else(stand_in, |folder| folder.dir.clone());
        let marked = found.marks.extract_if(.., |mark| mark.id == id).last();
        let reach = marked.unwrap_or(Stamp { kind: Kind::Closed, ..start });
        let mut mark = StampFile::new(&places.marks, marked);
        if marked.is_none() && !found.marks.is_empty() {
            // Beside other marks, a journal without one is foreign.
            mark.set(disk, reach)?;
        }
        let mut start_file = StampFile::new(&dir, stamped);
        start_file.set(disk, start)?;
        let mark = (!is_replicated(runtime, &dir)).then(|| {
            let group = format!("{} mark", dir.display()).into();
            Mark::begin(runtime, group, mark, Stamp { kind: Kind::Open, ..reach })
        });
        if let Some(trouble) = found.trouble() {
            tracing::error!(journal = %places.home.display(), stand_in = %dir.display(), trouble,
                "the journal is not whole, and stays as it is; the logs that need it are not opened");
            runtime.metrics().error("storage", "damage");
        }
        let former = Former::new(runtime, places, (id, dir.clone()), found)?;
        Ok((Self { id, dir, from: start.offset, start: Mutex::new(start_file), mark, former }, chosen))
    }
}

pub(super) fn is_replicated(runtime: &Runtime, dir: &Path) -> bool {
    runtime.disk().replica().is_some_and(|replica| replica.keeps(dir))
}

/// Returns the index of the folder to write to; `None` for a new stand-in.
///
/// A journal is never continued once another has followed it. Its entries know nothing of later resets.
fn choose(found: &Found, newest: Option<JournalId>) -> Option<usize> {
    let home = found.folders.first()?;
    let is_free =
        home.is_blank() || (home.start.is_none() && home.lack.is_none() && found.folders.len() == 1);
    if is_free && found.absent().next().is_none() {
        return Some(0);
    }
    let goes_on = |folder: &Folder| folder.lack.is_none() && newest.is_some() && folder.id() == newest;
    found.folders.iter().position(goes_on)
}

impl Shared {
    /// Fails if another journal has been mounted over this one. A checkpoint would change its files.
    pub(super) fn check_folder(&self) -> Result<()> {
        let starts = starts_in(&**self.log.runtime.disk(), &self.log.dir)?;
        if starts.iter().all(|start| start.id == self.lineage.id) {
            return Ok(());
        }
        Err(unusable(&self.log.dir, "another journal has been put there: open it again"))
    }

    /// Durably notes that no log needs the commits below `end`. Call it before their segments are deleted.
    pub(super) fn pass_start(&self, end: Offset) -> Result<()> {
        let mut file = self.lineage.start.lock();
        let Some(start) = file.stamp() else { return Ok(()) };
        file.set(&**self.log.runtime.disk(), Stamp { offset: start.offset.max(end), ..start })
    }
}
