//! The names and files of the directory, and how changes affect them. The owner of the directory and a process that
//! restores it apply the same changes here.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Bound,
};

use bytes::Bytes;
use narad_core::{
    disk::{FileKind, Metadata},
    internal::SegmentName,
};

use super::{
    change::{CreateFile, Exclude, Kind, Rename, SetLen, Write},
    extents::{Extent, Extents, Source},
    piece::Span,
};

/// What a name stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Name {
    Dir,
    /// The number of the file.
    File(u64),
}

impl Name {
    pub(super) fn kind(self) -> FileKind {
        if self == Self::Dir { FileKind::Directory } else { FileKind::File }
    }
}

/// Files and pieces of files below this size share objects, and are fetched as a whole.
pub(super) const SMALL: u64 = 256 << 10;

/// Tells a local copy of a file from earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CopyId(u64);

#[derive(Debug, Clone, Default)]
pub(super) struct FileState {
    pub(super) path: String,
    pub(super) len: u64,
    /// The length with the zeros that were preallocated for the next frames of a segment. These are stored nowhere.
    pub(super) padded_len: u64,
    pub(super) modified_ms: i64,
    /// True if the file is in an excluded directory. Nothing else is tracked for such a file.
    pub(super) is_excluded: bool,
    /// Where the true content is.
    pub(super) extents: Extents,
    /// `None` if there is no local copy.
    pub(super) copy: Option<CopyId>,
    /// The number of its last change.
    pub(super) changed: u64,
    /// The number of changes that were no appends.
    pub(super) rewrites: u64,
    /// How often a small part was fetched, because there was no local copy.
    pub(super) small_fetches: u64,
    /// The number of open handles.
    pub(super) open_handles: usize,
    /// Orders files by when they were last opened.
    pub(super) last_opened: u64,
}

impl FileState {
    /// Returns true if the file only grows: the same bytes are never written twice, unless the file was cut.
    pub(super) fn is_segment(&self) -> bool {
        is_segment(&self.path)
    }

    /// Returns true for a segment that can be read in parts, without a local copy.
    pub(super) fn is_large(&self) -> bool {
        self.is_segment() && self.len >= SMALL
    }

    /// Returns true for a small file that is overwritten in place, which checksums of blocks cannot follow.
    pub(super) fn stays_in_memory(&self) -> bool {
        !self.is_segment() && self.len < SMALL
    }

    /// Returns the length that the file's users see.
    pub(super) fn visible_len(&self) -> u64 {
        self.len.max(self.padded_len)
    }
}

/// Returns true for the files that only grow: the segments of a log, also those that compaction is still writing.
/// The index of a segment counts as one, so that a start does not read it and memory does not keep it.
pub(super) fn is_segment(path: &str) -> bool {
    path.ends_with(".log") || is_index(path)
}

/// Returns true for the stored index of a segment.
pub(super) fn is_index(path: &str) -> bool {
    path.rsplit('/').next().is_some_and(|name| SegmentName::of_index(name.as_ref()).is_some())
}

/// Returns false for the state files of narad-core. They stay correct as long as the bucket gets their changes in
/// order, so their syncs need not wait for it.
pub(super) fn sync_waits(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    let is_position = name == "hwm" || name == "consumer.ahead";
    let is_details = name == "consumer.details-0" || name == "consumer.details-1";
    !is_position && !is_details && !name.ends_with(".offset")
}

/// Where a change comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// From this process.
    Local,
    /// From the log in the bucket.
    Log,
}

#[derive(Debug, Default, Clone)]
pub(super) struct Tree {
    names: BTreeMap<String, Name>,
    files: HashMap<u64, FileState>,
    /// Directories whose content stays on the owner's disk, each with the id of its valid copy.
    excluded: BTreeMap<String, u64>,
    next_file: u64,
    /// The number of local copies that were made.
    copies: u64,
    /// When a checkpoint last emptied all objects that had unused bytes, in Unix milliseconds. See `plan::is_scrub_due`.
    pub(super) scrubbed_ms: i64,
}

/// Returns a path and every directory above it.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |path| parent(path))
}

/// Returns the path of an entry in a directory.
pub(super) fn below(dir: &str, name: &str) -> String {
    if dir.is_empty() { name.to_owned() } else { format!("{dir}/{name}") }
}

pub(super) fn parent(path: &str) -> Option<&str> {
    path.rsplit_once('/').map(|(dir, _)| dir)
}

impl Tree {
    pub(super) fn get(&self, path: &str) -> Option<Name> {
        if path.is_empty() { Some(Name::Dir) } else { self.names.get(path).copied() }
    }

    pub(super) fn file(&self, file: u64) -> Option<&FileState> {
        self.files.get(&file)
    }

    pub(super) fn file_mut(&mut self, file: u64) -> Option<&mut FileState> {
        self.files.get_mut(&file)
    }

    pub(super) fn files(&self) -> impl Iterator<Item = (u64, &FileState)> {
        self.files.iter().map(|(&number, file)| (number, file))
    }

    /// Records that a file has a new local copy.
    pub(super) fn add_copy(&mut self, file: u64) -> CopyId {
        self.copies += 1;
        let id = CopyId(self.copies);
        if let Some(file) = self.files.get_mut(&file) {
            file.copy = Some(id);
        }
        id
    }

    /// Returns the files that a start reads: the newest segment of each directory, and all files that are no segments.
    pub(super) fn files_of_a_start(&self) -> impl Iterator<Item = &FileState> {
        let mut newest = HashMap::new();
        for file in self.files.values().filter(|file| file.is_segment()) {
            let known: &mut &FileState = newest.entry(parent(&file.path)).or_insert(file);
            if known.path < file.path {
                *known = file;
            }
        }
        self.files.values().filter(|file| !file.is_segment()).chain(newest.into_values())
    }

    /// Returns all paths in order, so that a directory precedes its contents.
    pub(super) fn names(&self) -> impl Iterator<Item = (&str, Name)> {
        self.names.iter().map(|(path, &name)| (&**path, name))
    }

    /// Returns the number of files and directories.
    pub(super) fn name_count(&self) -> usize {
        self.names.len()
    }

    /// Returns the entries of a directory.
    pub(super) fn children<'a>(&'a self, dir: &'a str) -> impl Iterator<Item = (&'a str, Name)> {
        let is_child = |name: &str| !name.contains('/');
        self.below(dir).filter_map(move |(path, name)| {
            let rest = if dir.is_empty() { path } else { path.get(dir.len() + 1..)? };
            is_child(rest).then_some((rest, name))
        })
    }

    /// Returns everything below a directory.
    pub(super) fn below(&self, dir: &str) -> impl Iterator<Item = (&str, Name)> {
        let folder = if dir.is_empty() { String::new() } else { format!("{dir}/") };
        let from = (Bound::Included(folder.clone()), Bound::Unbounded);
        let rest = self.names.range::<String, _>(from);
        rest.take_while(move |(path, _)| path.starts_with(&folder)).map(|(path, &name)| (&**path, name))
    }

    pub(super) fn excluded(&self) -> impl Iterator<Item = Exclude> {
        self.excluded.iter().map(|(path, &id)| Exclude { path: path.clone(), id })
    }

    /// Returns the id of an excluded directory. `None` if `path` is not one.
    pub(super) fn excluded_id(&self, path: &str) -> Option<u64> {
        self.excluded.get(path).copied()
    }

    /// Returns true if `path` is an excluded directory, or in one.
    pub(super) fn is_excluded(&self, path: &str) -> bool {
        !self.excluded.is_empty() && ancestors(path).any(|dir| self.excluded.contains_key(dir))
    }

    /// Returns true if there is an excluded directory below `dir`.
    pub(super) fn holds_excluded(&self, dir: &str) -> bool {
        let folder = format!("{dir}/");
        self.excluded.range(folder.clone()..).next().is_some_and(|(path, _)| path.starts_with(&folder))
    }

    /// Returns true if `path` is inside an excluded directory.
    pub(super) fn is_inside_excluded(&self, path: &str) -> bool {
        parent(path).is_some_and(|dir| self.is_excluded(dir))
    }

    /// Returns true if the change is inside an excluded directory, so that the bucket does not need it.
    pub(super) fn excludes(&self, change: &Kind) -> bool {
        match change {
            Kind::CreateDir(path) => self.is_excluded(path),
            Kind::CreateFile(CreateFile { path, .. })
            | Kind::Remove(path)
            | Kind::Rename(Rename { from: path, .. }) => self.is_inside_excluded(path),
            Kind::Write(Write { file, .. }) | Kind::SetLen(SetLen { file, .. }) => {
                self.files.get(file).is_some_and(|file| file.is_excluded)
            }
            Kind::Exclude(_) => false,
        }
    }

    /// Excludes a directory, and forgets what is in it.
    pub(super) fn exclude(&mut self, Exclude { path: dir, id }: Exclude) {
        let below: Vec<String> = self.below(&dir).map(|(path, _)| path.to_owned()).collect();
        for path in below.iter().chain([&dir]) {
            self.remove(path);
        }
        self.excluded.insert(dir, id);
    }

    /// Returns the part of the tree that goes into a checkpoint.
    pub(super) fn without_excluded(&self) -> Self {
        let mut tree = self.clone();
        self.excluded().for_each(|dir| tree.exclude(dir));
        tree
    }

    /// Adds local files and directories. Files that are known keep their numbers.
    pub(super) fn add(&mut self, found: Vec<(String, Metadata)>) {
        for (path, Metadata { kind, len, modified_ms, .. }) in found {
            if kind == FileKind::Directory {
                self.names.insert(path, Name::Dir);
                continue;
            }
            let number = match self.get(&path) {
                Some(Name::File(number)) => number,
                _ => {
                    let file = self.next_file;
                    let create = Kind::CreateFile(CreateFile { path: path.clone(), file });
                    self.apply(0, &create, modified_ms, Origin::Local);
                    self.add_copy(file);
                    file
                }
            };
            let is_excluded = self.is_excluded(&path);
            if let Some(file) = self.files.get_mut(&number) {
                (file.len, file.modified_ms, file.is_excluded) = (len, modified_ms, is_excluded);
                file.extents = Extents::default();
                file.extents.put(Extent { range: 0..len, source: Source::Original });
            }
        }
    }

    /// Returns the number for a new file.
    pub(super) fn next_file(&self) -> u64 {
        self.next_file
    }

    /// Adds a file as a checkpoint describes it, or a directory.
    pub(super) fn restore(&mut self, path: String, file: Option<(u64, FileState)>) {
        let name = match file {
            Some((number, state)) => {
                self.next_file = self.next_file.max(number + 1);
                self.files.insert(number, state);
                Name::File(number)
            }
            None => Name::Dir,
        };
        self.names.insert(path, name);
    }

    /// Makes the numbers of new files start at `next` or later.
    pub(super) fn skip_files(&mut self, next: u64) {
        self.next_file = self.next_file.max(next);
    }

    /// Applies the change with this number. Ignores changes to removed files, and changes in a directory that was still
    /// being included when its owner died.
    pub(super) fn apply(&mut self, number: u64, change: &Kind, unix_ms: i64, origin: Origin) {
        if origin == Origin::Log
            && let Kind::CreateDir(path) | Kind::CreateFile(CreateFile { path, .. }) = change
            && (self.is_excluded(path) || parent(path).is_some_and(|dir| self.get(dir) != Some(Name::Dir)))
        {
            return;
        }
        match change {
            Kind::CreateDir(path) => drop(self.names.insert(path.clone(), Name::Dir)),
            Kind::CreateFile(CreateFile { path, file }) => {
                let state = FileState {
                    path: path.clone(),
                    modified_ms: unix_ms,
                    is_excluded: self.is_excluded(path),
                    changed: number,
                    ..FileState::default()
                };
                self.remove(path);
                self.restore(path.clone(), Some((*file, state)));
            }
            Kind::Write(Write { file, at, content }) => {
                self.change(*file, number, unix_ms, |file| file.write(*at, content, number));
            }
            Kind::SetLen(SetLen { file, len }) => {
                self.change(*file, number, unix_ms, |file| file.set_len(*len));
            }
            Kind::Rename(Rename { from, to }) => self.rename(from, to),
            Kind::Remove(path) => self.remove(path),
            Kind::Exclude(dir) => self.exclude(dir.clone()),
        }
    }

    fn change(&mut self, file: u64, number: u64, unix_ms: i64, change: impl FnOnce(&mut FileState)) {
        if let Some(file) = self.files.get_mut(&file) {
            (file.changed, file.modified_ms) = (number, unix_ms);
            change(file);
        }
    }

    pub(super) fn remove(&mut self, path: &str) {
        self.excluded.remove(path);
        if let Some(Name::File(file)) = self.names.remove(path) {
            self.files.remove(&file);
        }
    }

    fn rename(&mut self, from: &str, to: &str) {
        self.remove(to);
        let below: Vec<String> = self.below(from).map(|(path, _)| path.to_owned()).collect();
        for path in std::iter::once(from.to_owned()).chain(below) {
            let Some(name) = self.names.remove(&path) else { continue };
            let moved = format!("{to}{}", path.get(from.len()..).unwrap_or_default());
            if let Name::File(file) = name
                && let Some(file) = self.files.get_mut(&file)
            {
                file.path.clone_from(&moved);
            }
            self.names.insert(moved, name);
        }
        if let Some(id) = self.excluded.remove(from) {
            self.excluded.insert(to.to_owned(), id);
        }
    }
}

impl FileState {
    fn write(&mut self, at: u64, bytes: &Bytes, change: u64) {
        let content = Span { at, bytes: bytes.clone() };
        self.rewrites += u64::from(at < self.len);
        self.len = self.len.max(content.end());
        self.extents.put(Extent { range: at..content.end(), source: Source::Written { content, change } });
    }

    fn set_len(&mut self, len: u64) {
        self.extents.cut(len..u64::MAX);
        self.rewrites += 1;
        self.len = len;
    }
}
