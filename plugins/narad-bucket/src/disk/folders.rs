//! The local file `BUCKET-FOLDERS`: lists the folders that are copies of the bucket.
//!
//! A start can find a folder that the bucket lacks. If it is listed, an owner has deleted it, or the bucket never
//! confirmed it. Otherwise a user has added it, and it may have the only copy of messages.
//!
//! Each entry is a zero byte, `+` or `-`, and a path. Later entries replace earlier ones. Only removals are synced, so
//! the list can lack folders, and a start then keeps too much. The top level is left out: a start removes nothing unknown
//! there. The path `incarnation/<id>` stands for the topic of a listed folder: see `markers.rs`.

use std::{collections::BTreeSet, io, iter, path::Path};

use narad_core::{
    disk::{Disk, OpenMode},
    internal::{DiskExt, FileExt, if_there},
};

use super::{
    markers::{MARKER, TopicId},
    piece::index,
    state::Shared,
    tree::{Name, below, parent},
};

pub(super) const NAME: &str = "BUCKET-FOLDERS";
/// The file is written anew when it has this many bytes for each name in the directory.
const BYTES_PER_NAME: u64 = 512;

/// Returns the listed folders. A file that cannot be read lists none.
pub(super) fn read(disk: &dyn Disk, root: &Path) -> BTreeSet<String> {
    let path = root.join(NAME);
    let content = disk.metadata(&path).and_then(|file| disk.read_small(&path, index(file.len)));
    let content = content.unwrap_or_default();
    let mut folders = BTreeSet::new();
    for entry in String::from_utf8_lossy(&content).split('\0') {
        if let Some(folder) = entry.strip_prefix('+') {
            folders.insert(folder.to_owned());
        } else if let Some(folder) = entry.strip_prefix('-') {
            folders.remove(folder);
        }
    }
    folders
}

fn is_nested(folder: &str) -> bool {
    folder.contains('/')
}

fn entries<'a>(sign: char, folders: impl Iterator<Item = &'a String>) -> String {
    let mut text = String::new();
    for folder in folders.filter(|folder| is_nested(folder)) {
        text.extend(['\0', sign]);
        text.push_str(folder);
    }
    text
}

fn warn_if_failed(outcome: io::Result<()>) {
    if let Err(error) = outcome {
        tracing::warn!(%error, "{NAME} was not written, so a start may set deleted folders aside");
    }
}

/// After the start, the caller must hold `names`.
impl Shared {
    /// Makes the list agree with the tree, at the end of a start.
    pub(super) fn renew_folders(&self) {
        let folders = self.all_folders();
        if folders != read(&*self.local, &self.dir) {
            warn_if_failed(self.rewrite_folders(&folders));
        }
    }

    /// Returns `dir` and the folders in it. Returns none if the tree has no such directory.
    pub(super) fn folders_from(&self, dir: &str) -> Vec<String> {
        let state = self.state.lock();
        if state.tree.get(dir) != Some(Name::Dir) {
            return Vec::new();
        }
        let inside = state.tree.below(dir).filter(|(_, name)| *name == Name::Dir);
        iter::once(dir.to_owned()).chain(inside.map(|(path, _)| path.to_owned())).collect()
    }

    /// Adds folders to the list, with the topics that they lie in.
    pub(super) fn list_folders(&self, folders: &[String]) {
        let above: BTreeSet<&str> = folders.iter().filter_map(|folder| parent(folder)).collect();
        let mut entries: Vec<String> = above.into_iter().filter_map(|dir| self.entry_of_topic(dir)).collect();
        entries.extend_from_slice(folders);
        warn_if_failed(self.append_folders('+', &entries));
    }

    /// Returns the entry of the topic whose folder is `dir`, if it is one that the bucket keeps.
    fn entry_of_topic(&self, dir: &str) -> Option<String> {
        let stored = {
            let state = self.state.lock();
            state.tree.get(&below(dir, MARKER))?;
            TopicId::in_tree(&state.tree, dir)
        };
        Some(stored.or_else(|| TopicId::on_disk(&*self.local, &self.dir.join(dir)))?.entry())
    }

    /// Returns the entry that goes with the file `name`, if that is the marker of a topic.
    pub(super) fn entry_of_marker(&self, name: &str) -> Option<String> {
        self.entry_of_topic(name.strip_suffix(MARKER)?.strip_suffix('/')?)
    }

    /// Takes folders off the list.
    pub(super) fn unlist_folders(&self, folders: &[String]) {
        let outcome = self.append_folders('-', folders);
        if outcome.is_err() {
            // Otherwise a start would delete what a user adds under these names. The next change writes a new list.
            _ = self.local.remove_file(&self.dir.join(NAME));
        }
        warn_if_failed(outcome);
    }

    fn all_folders(&self) -> BTreeSet<String> {
        let state = self.state.lock();
        let folders = state.tree.names().filter(|(path, name)| *name == Name::Dir && is_nested(path));
        let mut all: BTreeSet<String> = folders.map(|(path, _)| path.to_owned()).collect();
        drop(state);
        let topics: Vec<String> = all.iter().filter_map(|dir| self.entry_of_topic(dir)).collect();
        all.extend(topics);
        all
    }

    fn append_folders(&self, sign: char, folders: &[String]) -> io::Result<()> {
        let text = entries(sign, folders.iter());
        if text.is_empty() {
            return Ok(());
        }
        let path = self.dir.join(NAME);
        let limit = BYTES_PER_NAME.saturating_mul(self.state.lock().tree.name_count() as u64);
        if if_there(self.local.metadata(&path))?.is_none_or(|file| file.len > limit) {
            self.rewrite_folders(&self.all_folders())?;
        }
        let file = self.local.open(&path, OpenMode::ReadWrite)?;
        file.write_all_at(text.as_bytes(), file.len()?).map_err(|(_, error)| error)?;
        if sign == '-' { file.sync_data() } else { Ok(()) }
    }

    /// Replaces the list durably, so that a power loss can take only later entries.
    fn rewrite_folders(&self, folders: &BTreeSet<String>) -> io::Result<()> {
        let path = self.dir.join(NAME);
        if_there(self.local.remove_file(&path))?;
        let file = self.local.open(&path, OpenMode::CreateNew)?;
        file.write_all_at(entries('+', folders.iter()).as_bytes(), 0).map_err(|(_, error)| error)?;
        file.sync_data()?;
        self.local.sync_dir(&self.dir)
    }
}
