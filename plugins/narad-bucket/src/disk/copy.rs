//! Makes the local copies of files, and repairs them from their true content.

use std::{
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
};

use futures_util::{StreamExt, stream};
use narad_core::{
    disk::{DirEntry, File, FileKind, OpenMode},
    internal::{DiskExt, FileExt, parent_of},
};

use super::{
    extents::{Extent, Source},
    piece::{Piece, Span, index},
    state::Shared,
    tree::{CopyId, FileState, Name},
};

/// The number of pieces of one file that are fetched at the same time.
const READS: usize = 16;
/// The MiB that all fetches together may hold in memory. Each request counts as 2 MiB more.
pub(super) const FETCH_MIB: u32 = 128;
/// A fetch of fewer bytes spends most of its time waiting.
const SMALL_FETCH: u64 = 1 << 20;
/// A copy pays after this many small fetches, and after at least one for each `BYTES_PER_WAIT` of the file.
const LEAST_FETCHES: u64 = 16;
const BYTES_PER_WAIT: u64 = 4 << 20;
/// The end of the name of a copy while it is fetched.
pub(super) const UNFINISHED: &str = ".fetched";

/// An open local copy.
#[derive(Debug)]
pub(super) struct LocalCopy {
    pub(super) id: CopyId,
    pub(super) file: Box<dyn File>,
}

/// Returns true for a copy that is being fetched. Listings hide it, because the fetch renames it at any time.
pub(super) fn is_unfinished(entry: &DirEntry) -> bool {
    entry.kind == FileKind::File && entry.name.as_encoded_bytes().ends_with(UNFINISHED.as_bytes())
}

/// Reads `range` of a local file, or as much of it as the file has.
pub(super) fn read_span(file: &dyn File, range: &Range<u64>) -> io::Result<Span> {
    let mut content = vec![0; index(range.end - range.start)];
    let len = file.read_full_at(&mut content, range.start)?;
    content.truncate(len);
    Ok(Span { at: range.start, bytes: content.into() })
}

pub(super) fn write_span(file: &dyn File, span: &Span) -> io::Result<()> {
    file.write_all_at(&span.bytes, span.at).map_err(|(_, error)| error)
}

/// Returns true if a local file has the bytes of `span`.
fn has(file: &dyn File, span: &Span) -> bool {
    read_span(file, &(span.at..span.end())).is_ok_and(|found| found.bytes == span.bytes)
}

impl FileState {
    /// Keeps in memory what checks a copy of one of the file's pieces.
    pub(super) fn learn(&self, piece: &Piece, content: &[u8]) {
        // Checksums cannot check the rest of a block whose other bytes were replaced.
        let is_whole = self.extents.within(&piece.range).iter().any(|extent| extent.whole_piece().is_some());
        if is_whole && !self.stays_in_memory() { piece.keep_sums(content) } else { piece.keep(content) }
    }
}

impl Shared {
    /// Repeats `work` if the disk has lost `dir` and the bucket has it, after creating it again.
    pub(super) fn in_kept_dir<T>(&self, dir: &Path, work: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let is_kept = || self.name_of(dir).ok().flatten().is_some_and(|name| self.is_kept_dir(&name));
        match work() {
            Err(error) if error.kind() == io::ErrorKind::NotFound && is_kept() => {
                self.local.create_dir_all_durable(dir)?;
                work()
            }
            done => done,
        }
    }

    /// Returns true for a directory whose content is in the bucket.
    pub(super) fn is_kept_dir(&self, name: &str) -> bool {
        let state = self.state.lock();
        state.tree.get(name) == Some(Name::Dir) && !state.tree.is_excluded(name) && !state.is_joining(name)
    }

    /// Opens the local copy of a file. Returns `None` if it has none.
    pub(super) fn open_copy(&self, file: u64, mode: OpenMode) -> io::Result<Option<LocalCopy>> {
        let names = self.names.lock();
        let Some((id, path)) = self.copy_of(file) else { return Ok(None) };
        let error = match self.local.open(&path, mode) {
            Ok(file) => return Ok(Some(LocalCopy { id, file })),
            Err(error) => error,
        };
        drop(names);
        if is_out_of_descriptors(&error) || !self.drop_copy(file, id) {
            return Err(error);
        }
        self.note_repair(&path, &error.to_string());
        Ok(None)
    }

    pub(super) fn copy_of(&self, file: u64) -> Option<(CopyId, PathBuf)> {
        self.with_file(file, |file| Some((file.copy?, self.dir.join(&file.path)))).flatten()
    }

    fn note_repair(&self, path: &Path, reason: &str) {
        self.repairs.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(path = %path.display(), reason, "a local file is damaged; it is repaired from the bucket");
    }

    /// Returns the true content of an extent's source.
    pub(super) async fn source_of(&self, extent: &Extent) -> io::Result<Span> {
        if let Some(content) = extent.in_memory() {
            return Ok(content);
        }
        let piece = extent.piece().ok_or(io::ErrorKind::NotFound)?;
        self.on_runtime(Arc::clone(&self.log).read_piece(Arc::clone(piece))).await
    }

    /// Writes the true content over the bytes of a local copy that differ from it. `suspect` has failed its check, and
    /// `source` is the content of its source. Drops a copy that cannot be repaired.
    pub(super) fn repair(&self, file: u64, id: CopyId, suspect: &Extent, source: &Span) {
        let Ok(Some(copy)) = self.open_copy(file, OpenMode::ReadWrite) else { return };
        let changing = self.lock_of(file).write();
        let Some(known) = self.with_file(file, FileState::clone).filter(|known| known.copy == Some(id))
        else {
            return;
        };
        // Damage rarely ends with one write, so all that is in memory is compared as well.
        let true_content = |extent: &Extent| match (&extent.source, suspect.piece()) {
            (Source::Stored(piece), Some(other)) if Arc::ptr_eq(piece, other) => {
                Some(extent.cut_from(source))
            }
            _ => extent.in_memory().map(|content| extent.cut_from(&content)),
        };
        let spans = known.extents.iter().filter_map(true_content);
        let wrong: Vec<Span> = spans.filter(|span| !has(&*copy.file, span)).collect();
        let is_repaired =
            wrong.iter().all(|span| write_span(&*copy.file, span).is_ok() && has(&*copy.file, span));
        drop(changing);
        if let Some(piece) = suspect.piece() {
            known.learn(piece, &source.bytes);
        }
        if !wrong.is_empty() {
            self.note_repair(&self.dir.join(&known.path), "its bytes are not those that were written");
        }
        if !is_repaired {
            self.drop_copy(file, id);
        }
    }

    /// Counts the fetch of a part of a file. Returns true if a local copy is cheaper than more of them, and may stay.
    pub(super) fn count_fetch(&self, file: u64, part: &Range<u64>) -> bool {
        // Retention and searches by time read the beginning of a segment again and again.
        if part.start < SMALL_FETCH || part.end - part.start >= SMALL_FETCH {
            return false;
        }
        let counted = self.state.lock().tree.file_mut(file).map(|file| {
            file.small_fetches += 1;
            (file.small_fetches, file.len)
        });
        // The count must double before the next try, so that copies do not keep pushing each other out.
        counted.is_some_and(|(count, len)| {
            count >= LEAST_FETCHES.max(len / BYTES_PER_WAIT)
                && count.is_power_of_two()
                && self.could_keep(len)
        })
    }

    /// Makes a local copy of a file, unless there is one. If the disk does not take it, the file does without.
    ///
    /// # Errors
    /// `HostUnreachable` if the bucket does not answer.
    pub(super) async fn fetch(&self, file: u64) -> io::Result<()> {
        let gate = Arc::clone(self.fetching.lock().entry(file).or_default());
        let fetching = gate.lock().await;
        let mut fetched = Ok(());
        if let Some(known) = self.with_file(file, FileState::clone).filter(|known| known.copy.is_none()) {
            let path = self.dir.join(format!("{}{UNFINISHED}", known.path));
            fetched = self.copy(file, &known, &path).await;
            self.fewer_copies_missing.notify_one();
            if let Err(error) = &fetched {
                _ = self.local.remove_file(&path);
                tracing::warn!(path = known.path, %error, "a file could not be copied from the bucket");
            }
        }
        drop(fetching);
        let mut gates = self.fetching.lock();
        // Another call may wait for this one.
        if Arc::strong_count(&gate) == 2 {
            gates.remove(&file);
        }
        fetched
            .or_else(|error| if error.kind() == io::ErrorKind::HostUnreachable { Err(error) } else { Ok(()) })
    }

    /// Copies a file to `path`, and then gives the copy the file's name. Nothing is synced: each read checks the copy.
    async fn copy(&self, file: u64, known: &FileState, path: &Path) -> io::Result<()> {
        self.evict_for(known.len).await?;
        // An earlier attempt may have left it.
        _ = self.local.remove_file(path);
        let copy = {
            let _names = self.names.lock();
            self.in_kept_dir(parent_of(path), || self.local.open(path, OpenMode::CreateNew))?
        };
        let fetch = |extent: Extent| async move {
            let mib = u32::try_from(extent.len() >> 20).unwrap_or(FETCH_MIB).saturating_add(2).min(FETCH_MIB);
            let memory = self.fetch_memory.acquire_many(mib).await.map_err(io::Error::other)?;
            io::Result::Ok((self.source_of(&extent).await?, extent, memory))
        };
        let stored: Vec<Extent> =
            known.extents.iter().filter(|extent| extent.piece().is_some()).cloned().collect();
        let mut fetches = stream::iter(stored).map(fetch).buffer_unordered(READS);
        while let Some(fetched) = fetches.next().await {
            let (source, extent, _memory) = fetched?;
            write_span(&*copy, &extent.cut_from(&source))?;
            extent.piece().inspect(|piece| known.learn(piece, &source.bytes));
        }
        let _names = self.names.lock();
        let _changing = self.lock_of(file).write();
        let now = self.with_file(file, FileState::clone).ok_or(io::ErrorKind::NotFound)?;
        if now.changed != known.changed {
            return Err(io::Error::other("it was changed meanwhile"));
        }
        complete(&*copy, known)?;
        self.local.rename(path, &self.dir.join(&now.path))?;
        self.state.lock().tree.add_copy(file);
        Ok(())
    }
}

/// Gives a local copy the length of the file, and the writes that no checkpoint has stored.
pub(super) fn complete(copy: &dyn File, file: &FileState) -> io::Result<()> {
    for extent in file.extents.iter() {
        if let Source::Written { content, .. } = &extent.source {
            write_span(copy, &extent.cut_from(content))?;
        }
    }
    if copy.len()? == file.len { Ok(()) } else { copy.set_len(file.len) }
}

/// Returns true for `EMFILE` and `ENFILE`, which say nothing about the file.
fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(23 | 24))
}
