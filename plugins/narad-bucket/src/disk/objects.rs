//! Knows which data objects and checkpoints exist, so that no checkpoint has to list them. Deletes those that no
//! confirmed checkpoint needs any more, and no others.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use object_store::path::Path;

use super::{manifest::Base, plan, state::Shared, tree::Tree};
use crate::{Error, Position, names::Names};

/// The most objects that one round of a clean-up deletes.
const DELETES: usize = 10_000;

#[derive(Debug, Default)]
pub(super) struct Objects {
    /// The name of the next data object or checkpoint.
    pub(super) next: Position,
    /// The data objects that may exist, with their sizes. Those of older sessions are known only after an audit.
    data: HashMap<Position, u64>,
    checkpoints: BTreeSet<Position>,
    /// The last confirmed checkpoint of this session that names all files.
    pub(super) base: Option<Base>,
    /// The checkpoints that the next owner would read.
    pub(super) needed_checkpoints: Vec<Position>,
    /// True once the objects of older sessions are known.
    pub(super) is_swept: bool,
    /// The objects that can be deleted.
    garbage: BTreeSet<Path>,
    /// The files whose stored content a checkpoint could not read, with their path and the reason.
    pub(super) unreadable: BTreeMap<u64, String>,
    /// True if the next checkpoint has work although nothing has changed.
    pub(super) is_untidy: bool,
    /// The bytes that checkpoints have written.
    pub(super) written_bytes: u64,
}

impl Objects {
    pub(super) fn new(session: u64) -> Self {
        Self { next: Position { session, slot: 0 }, ..Self::default() }
    }

    fn take_name(&mut self) -> Position {
        let name = self.next;
        self.next.slot += 1;
        name
    }

    /// Returns the name for a data object of `len` bytes.
    pub(super) fn begin_object(&mut self, len: u64) -> Position {
        let name = self.take_name();
        self.data.insert(name, len);
        name
    }

    /// Returns the name for a checkpoint, and the older one that it can build on.
    pub(super) fn begin_checkpoint(&mut self) -> (Position, Option<Base>) {
        let name = self.take_name();
        self.checkpoints.insert(name);
        (name, self.base.clone())
    }

    /// Returns the objects whose pieces the next checkpoint moves, and the files whose pieces it leaves where they are.
    /// If those moves complete a scrub, notes `now_ms` in `tree`.
    pub(super) fn plan_moves(&mut self, tree: &mut Tree, now_ms: i64) -> (HashSet<Position>, HashSet<u64>) {
        // A scrub needs the size of each object in use. A new directory has none.
        let is_new = || tree.files().all(|(_, file)| file.extents.pieces().next().is_none());
        let scrubs = plan::is_scrub_due(tree, now_ms) && (self.is_swept || is_new());
        let (to_empty, has_more) = plan::objects_to_empty(tree, &self.data, scrubs);
        self.is_untidy = has_more;
        if scrubs && !has_more {
            tree.scrubbed_ms = now_ms;
        }
        self.unreadable.retain(|file, _| tree.file(*file).is_some());
        (to_empty, self.unreadable.keys().copied().collect())
    }

    /// Notes as garbage what the confirmed checkpoint at `at` does not need. It builds on `base`, and needs `used`.
    pub(super) fn supersede(&mut self, at: Position, base: Base, used: &HashSet<Position>, names: &Names) {
        self.discard(|name| !used.contains(&name) && name != at && name != base.at, names);
        self.needed_checkpoints = vec![base.at, at];
        self.base = Some(base);
    }

    /// Notes as garbage the objects from `first` on. No checkpoint that needs them may be confirmed.
    pub(super) fn discard_from(&mut self, first: Position, names: &Names) {
        self.discard(|name| name >= first, names);
    }

    fn discard(&mut self, is_garbage: impl Fn(Position) -> bool, names: &Names) {
        let data = self.data.extract_if(|name, _| is_garbage(*name)).map(|(name, _)| names.data(name));
        let checkpoints = self.checkpoints.extract_if(.., |name| is_garbage(*name));
        self.garbage.extend(data.chain(checkpoints.map(|name| names.checkpoint(name))));
    }

    /// Learns the objects of older sessions from a listing. If some are not needed, the next checkpoint supersedes them.
    pub(super) fn sweep(&mut self, data: &HashMap<Position, u64>, checkpoints: &HashSet<Position>) {
        if std::mem::replace(&mut self.is_swept, true) {
            return;
        }
        // Objects of newer sessions belong to an owner that has replaced this one.
        let (session, known) = (self.next.session, self.count());
        self.data.extend(data.iter().filter(|(name, _)| name.session < session));
        self.checkpoints.extend(checkpoints.iter().filter(|name| name.session < session));
        self.is_untidy |= self.count() > known;
    }

    pub(super) fn count(&self) -> usize {
        self.data.len() + self.checkpoints.len()
    }

    pub(super) fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
    }
}

impl Shared {
    /// Deletes the entries and objects that confirmed checkpoints have superseded.
    pub(super) async fn clean_up(&self) -> Result<(), Error> {
        // A bucket that has gone back needs older objects again.
        if self.log.loss().is_some() {
            return Ok(());
        }
        let checkpoints = self.upkeep.lock().checkpoints;
        loop {
            let paths: Vec<Path> = self.objects.lock().garbage.iter().take(DELETES).cloned().collect();
            if paths.is_empty() {
                break;
            }
            self.log.store().delete(paths.clone()).await?;
            let garbage = &mut self.objects.lock().garbage;
            paths.iter().for_each(|path| _ = garbage.remove(path));
        }
        self.log.delete_given_up().await?;
        self.upkeep.lock().cleaned_up(checkpoints);
        Ok(())
    }
}
