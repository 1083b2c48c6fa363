//! Commit notes keep a restart from dispatching messages twice. The files `committed-0` and `committed-1` record the
//! partition offsets of the messages after the checkpoint.
//!
//! After a crash, the next start reads the notes and skips the messages that are already in their partitions. This
//! needs a disk that restores all files to the same moment after a crash, such as one with a replica. On other disks, a
//! power loss could keep a note but lose its removal, which would lose a message. On those disks, the file
//! `committed-boot` holds the boot id under which the notes were written, and notes from another boot are deleted.
//!
//! Each line is a [`Note`] in JSON and its checksum. A note that cannot be read or written costs duplicates, never a
//! message. New notes go to one file until it is full and the checkpoint has passed all notes of the other one, which
//! is then emptied.

use std::{
    io,
    path::{Path, PathBuf},
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{StreamExt, stream};
use narad_core::{
    disk::{Disk, File, OpenMode},
    format::Offset,
    identity::{Incarnation, PartitionId},
    internal::{CommitObserver, DiskExt, FileExt},
    runtime::Runtime,
};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::destination::Route;
use crate::partitions::{Lookup, Partitions};

const FILES: [&str; 2] = ["committed-0", "committed-1"];
const BOOT: &str = "committed-boot";
/// Longer than any boot id.
const BOOT_LEN: usize = 128;
/// A file of this size is full.
const FULL: u64 = 64 << 10;
/// No notes are written beyond this size. The files only grow that large while the checkpoint cannot move.
const LARGEST: u64 = 64 << 20;
/// How many partitions a start opens at one time.
const PARALLEL: usize = 16;
/// How long a start waits for the partitions. They have to be opened anyway before it can dispatch.
const PATIENCE: Duration = Duration::from_secs(30);

/// Describes messages that are committed to a partition together. The file holds only the field values, in this order.
#[derive(Debug)]
struct Note {
    topic: Arc<str>,
    id: Incarnation,
    partition: PartitionId,
    /// The offset of the first message in the partition.
    at: u64,
    /// The offsets of the messages in the produce log, as runs: the first offset and the length.
    from: Vec<(u64, u64)>,
}

impl Note {
    fn line(&self) -> Option<Vec<u8>> {
        let Self { topic, id, partition, at, from } = self;
        let mut line = serde_json::to_vec(&(topic, id.get(), partition, at, from)).ok()?;
        line.extend(ending(&line).bytes());
        Some(line)
    }

    fn parse(line: &[u8]) -> Option<Self> {
        let (json, rest) = line.split_at(line.iter().rposition(|&byte| byte == b']')? + 1);
        // Earlier releases wrote no checksum.
        if rest != b"\n" && rest != ending(json).as_bytes() {
            return None;
        }
        let (topic, id, partition, at, from) = serde_json::from_slice(json).ok()?;
        Some(Self { topic, id: Incarnation::new(id), partition, at, from })
    }

    fn add(&mut self, offset: Offset) {
        match self.from.last_mut().filter(|(first, count)| first + *count == offset.get()) {
            Some((_, count)) => *count += 1,
            None => self.from.push((offset.get(), 1)),
        }
    }

    fn len(&self) -> u64 {
        self.from.iter().map(|(_, count)| count).sum()
    }

    /// Returns the produce log offset that follows the note's last message.
    fn end(&self) -> u64 {
        self.from.last().map_or(0, |(first, count)| first + count)
    }

    /// Returns true if the messages are in their partition. Returns false if that is not confirmed before `deadline`.
    async fn is_in_partition(&self, partitions: &dyn Partitions, deadline: Instant) -> bool {
        let found = partitions.found_at_open(&self.topic, self.id, self.partition);
        match timeout_at(deadline, found).await {
            Ok(Lookup::Here(log)) => {
                let end = self.at.saturating_add(self.len());
                // After an accepted loss, offsets continue at the next multiple of 2^32.
                let is_same_log = log.oldest_offset().get() >> 32 == self.at >> 32;
                is_same_log && end <= log.high_watermark().get()
            }
            Ok(Lookup::Gone | Lookup::Unavailable(_)) | Err(_) => false,
        }
    }
}

/// Returns what follows the JSON in a line.
fn ending(json: &[u8]) -> String {
    format!(" {:08x}\n", crc32c::crc32c(json))
}

/// The location of a line in one of the files.
#[derive(Debug, Clone, Copy)]
struct Line {
    page: usize,
    at: u64,
    len: usize,
}

/// One of the two files.
#[derive(Debug)]
struct Page {
    path: PathBuf,
    file: Option<Box<dyn File>>,
    len: u64,
    /// All notes in the file refer to messages below this produce log offset.
    end: u64,
    /// True if a note is wrong and could not be removed. The file must be emptied.
    is_spoiled: bool,
}

#[derive(Debug)]
struct Pages {
    disk: Arc<dyn Disk>,
    pages: [Page; 2],
    current: usize,
    checkpoint: u64,
    /// The notes of an earlier process that were not checked.
    unchecked: Vec<(Line, Note)>,
}

/// The notes of a produce log.
#[derive(Debug)]
pub(crate) struct CommitNotes {
    pages: Mutex<Pages>,
    /// The messages that an earlier process has committed to their partitions, as in [`Note::from`], ascending.
    committed: OnceLock<Vec<(u64, u64)>>,
}

impl CommitNotes {
    /// Reads the notes in `dir`, if they were written under the boot id `boot`. The produce log ends at `end`.
    ///
    /// # Errors
    /// A file can neither be read nor removed. Its notes could become wrong.
    pub(crate) fn read(
        disk: Arc<dyn Disk>,
        dir: &Path,
        boot: Option<&str>,
        checkpoint: Offset,
        end: Offset,
    ) -> io::Result<Self> {
        delete_others(&*disk, dir, boot)?;
        let page = |name| Page { path: dir.join(name), file: None, len: 0, end: 0, is_spoiled: false };
        let pages = FILES.map(page);
        let checkpoint = checkpoint.get();
        let mut pages = Pages { disk, pages, current: 0, checkpoint, unchecked: Vec::new() };
        pages.read(end.get())?;
        Ok(Self { pages: Mutex::new(pages), committed: OnceLock::new() })
    }

    /// Removes the notes in `dir`. They become stale if the produce log is used without them.
    pub(crate) fn delete(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let mut removed = false;
        for name in FILES {
            match disk.remove_file(&dir.join(name)) {
                Ok(()) => removed = true,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        if removed { disk.sync_dir(dir) } else { Ok(()) }
    }

    /// Verifies the previous process's notes against the partitions. Call this before any commit to a partition.
    pub(crate) async fn check(self: &Arc<Self>, partitions: &dyn Partitions, runtime: &Runtime) {
        let (notes, deadline) = (std::mem::take(&mut self.pages.lock().unchecked), Instant::now() + PATIENCE);
        let checked = stream::iter(notes).map(|(line, note)| async move {
            let is_there = note.is_in_partition(partitions, deadline).await;
            (line, note, is_there)
        });
        let (mut committed, mut stale) = (Vec::new(), Vec::new());
        let mut checked = pin!(checked.buffer_unordered(PARALLEL));
        while let Some((line, note, is_there)) = checked.next().await {
            if is_there {
                committed.extend(note.from);
            } else {
                stale.push(line);
            }
        }
        committed.sort_unstable();
        // This is the only call.
        _ = self.committed.set(committed);
        let commit_notes = Arc::clone(self);
        let remove = move || stale.into_iter().for_each(|line| commit_notes.pages.lock().remove(line));
        runtime.run_blocking("ingress", remove).await;
    }

    /// Returns true if an earlier process has committed this message to its partition.
    pub(crate) fn is_committed(&self, offset: Offset) -> bool {
        let (runs, offset) = (self.committed.get().map_or(&[][..], Vec::as_slice), offset.get());
        let before = runs.partition_point(|&(first, _)| first <= offset);
        let run = before.checked_sub(1).and_then(|before| runs.get(before));
        run.is_some_and(|&(first, count)| offset < first.saturating_add(count))
    }

    /// Notes that the checkpoint on disk has reached `checkpoint`.
    pub(crate) fn pass(&self, checkpoint: Offset) {
        let mut pages = self.pages.lock();
        pages.checkpoint = checkpoint.get();
        pages.empty_spoiled();
    }

    /// Returns an observer that notes where the messages at these offsets of the produce log are committed in the
    /// partition `route`. Without offsets, it notes nothing before [`NotedCommit::set_origin`].
    pub(crate) fn of(
        self: &Arc<Self>,
        route: &Route,
        offsets: impl IntoIterator<Item = Offset>,
    ) -> Arc<NotedCommit> {
        let Route { topic, id, partition } = route.clone();
        let mut note = Note { topic, id, partition, at: 0, from: Vec::new() };
        offsets.into_iter().for_each(|offset| note.add(offset));
        Arc::new(NotedCommit {
            commit_notes: Arc::clone(self),
            state: Mutex::new(State { note, has_begun: false, line: None }),
        })
    }
}

/// Deletes the notes in `dir` unless they were written under the boot id `boot`. If `boot` is `None`, they must come
/// from a disk that restores all files to the same moment.
fn delete_others(disk: &dyn Disk, dir: &Path, boot: Option<&str>) -> io::Result<()> {
    let path = dir.join(BOOT);
    let known = match disk.read_small(&path, BOOT_LEN) {
        Ok(known) => Some(known),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };
    if known.as_deref() == boot.map(str::as_bytes) {
        return Ok(());
    }
    CommitNotes::delete(disk, dir)?;
    let Some(boot) = boot else {
        disk.remove_file(&path)?;
        return disk.sync_dir(dir);
    };
    let write = || {
        let mode = if known.is_some() { OpenMode::ReadWrite } else { OpenMode::CreateNew };
        let file = disk.open(&path, mode)?;
        file.set_len(0)?;
        file.write_all_at(boot.as_bytes(), 0).map_err(|(_, error)| error)?;
        file.sync_data()?;
        disk.sync_dir(dir)
    };
    if let Err(error) = write() {
        // The next start deletes the notes again, which only costs duplicates.
        tracing::warn!(path = %path.display(), %error, "the run of the machine cannot be noted");
    }
    Ok(())
}

/// Observes a commit to a partition and writes its note. Removes the note if the commit fails.
#[derive(Debug)]
pub(crate) struct NotedCommit {
    commit_notes: Arc<CommitNotes>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    note: Note,
    has_begun: bool,
    line: Option<Line>,
}

impl NotedCommit {
    /// Sets the offset that the produce log is giving to the same message, or `None` if that has failed.
    pub(crate) fn set_origin(&self, offset: Option<Offset>) {
        let mut state = self.state.lock();
        self.remove(&mut state);
        state.note.from = offset.into_iter().map(|offset| (offset.get(), 1)).collect();
        self.write(&mut state);
    }

    fn write(&self, state: &mut State) {
        if state.has_begun && !state.note.from.is_empty() {
            state.line = self.commit_notes.pages.lock().write(&state.note);
        }
    }

    fn remove(&self, state: &mut State) {
        if let Some(line) = state.line.take() {
            self.commit_notes.pages.lock().remove(line);
        }
    }
}

impl CommitObserver for NotedCommit {
    fn begins(&self, start: Offset) {
        let mut state = self.state.lock();
        (state.note.at, state.has_begun) = (start.get(), true);
        self.write(&mut state);
    }

    fn failed(&self) {
        let mut state = self.state.lock();
        state.has_begun = false;
        self.remove(&mut state);
    }
}

impl Pages {
    /// Reads the notes after the checkpoint. Removes notes of messages at or after `end`, which the produce log no
    /// longer has.
    fn read(&mut self, end: u64) -> io::Result<()> {
        let mut stale = Vec::new();
        for (index, page) in self.pages.iter_mut().enumerate() {
            let len = self
                .disk
                .metadata(&page.path)
                .map(|metadata| usize::try_from(metadata.len).unwrap_or_default());
            let text = match len.and_then(|len| self.disk.read_small(&page.path, len)) {
                Ok(text) => text,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => {
                    tracing::warn!(path = %page.path.display(), %error, "commit notes cannot be read; some messages may come twice");
                    self.disk.remove_file(&page.path)?;
                    continue;
                }
            };
            for line in text.split_inclusive(|&byte| byte == b'\n') {
                let place = Line { page: index, at: page.len, len: line.len() };
                page.len += line.len() as u64;
                let Some(note) = Note::parse(line) else { continue };
                if note.end() > end {
                    stale.push(place);
                    continue;
                }
                page.end = page.end.max(note.end());
                if note.end() > self.checkpoint {
                    self.unchecked.push((place, note));
                }
            }
        }
        stale.into_iter().for_each(|line| self.remove(line));
        Ok(())
    }

    fn write(&mut self, note: &Note) -> Option<Line> {
        self.empty_spoiled();
        let text = note.line()?;
        let other = 1 - self.current;
        let [first, second] = &mut self.pages;
        let (page, next) = if self.current == 0 { (first, second) } else { (second, first) };
        let page = if page.len >= FULL && next.end <= self.checkpoint && next.empty(&*self.disk).is_ok() {
            self.current = other;
            next
        } else {
            page
        };
        if page.len >= LARGEST {
            return None;
        }
        let line = Line { page: self.current, at: page.len, len: text.len() };
        let written = page
            .file(&*self.disk)
            .and_then(|file| file.write_all_at(&text, line.at).map_err(|(_, error)| error));
        if let Err(error) = written {
            tracing::warn!(path = %page.path.display(), %error, "a commit note cannot be written; after a crash, some messages may come twice");
            return None;
        }
        page.len += text.len() as u64;
        page.end = page.end.max(note.end());
        Some(line)
    }

    /// Replaces a line by spaces. If that fails, empties the file as soon as possible.
    fn remove(&mut self, line: Line) {
        let Some(page) = self.pages.get_mut(line.page) else { return };
        let mut blank = vec![b' '; line.len.saturating_sub(1)];
        blank.push(b'\n');
        let removed = page
            .file(&*self.disk)
            .and_then(|file| file.write_all_at(&blank, line.at).map_err(|(_, error)| error));
        if let Err(error) = removed {
            tracing::error!(path = %page.path.display(), %error, "a note of a failed commit cannot be removed; trying again");
            page.is_spoiled = true;
            self.empty_spoiled();
        }
    }

    fn empty_spoiled(&mut self) {
        for page in self.pages.iter_mut().filter(|page| page.is_spoiled) {
            page.is_spoiled = page.empty(&*self.disk).is_err();
        }
    }
}

impl Page {
    fn file(&mut self, disk: &dyn Disk) -> io::Result<&dyn File> {
        if self.file.is_none() {
            let opened = match disk.open(&self.path, OpenMode::ReadWrite) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    disk.open(&self.path, OpenMode::CreateNew)
                }
                opened => opened,
            };
            self.file = Some(opened?);
        }
        self.file.as_deref().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn empty(&mut self, disk: &dyn Disk) -> io::Result<()> {
        if self.len > 0 {
            self.file(disk)?.set_len(0)?;
            (self.len, self.end) = (0, 0);
        }
        Ok(())
    }
}
