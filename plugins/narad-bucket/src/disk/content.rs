//! Reads file content from the local disk, memory or the bucket, and makes local copies.

use std::{
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use narad_core::disk::{FileExt, OpenMode, parent_of};

use super::{extents::Source, state::Shared, tree::FileState};
use crate::{Position, SharedLog, store};

/// Bytes that are fetched at once for a local copy.
const STEP: u64 = 8 << 20;
/// The number of attempts to read content that a checkpoint may move concurrently.
const TRIES: usize = 3;

impl Shared {
    /// Returns the path of a file's local copy, if there is one.
    pub(super) fn local_path(&self, file: u64) -> Option<PathBuf> {
        let state = self.state.lock();
        state.tree.file(file).filter(|file| file.is_local).map(|file| self.dir.join(&file.path))
    }

    pub(super) fn len_of(&self, file: u64) -> Option<u64> {
        self.state.lock().tree.file(file).map(|file| file.len)
    }

    /// Returns the content of a file in `range`. Missing bytes are returned as zeros.
    pub(super) async fn content(&self, file: u64, range: Range<u64>) -> io::Result<Vec<u8>> {
        let mut last = io::ErrorKind::NotFound.into();
        for _ in 0..TRIES {
            match self.try_content(file, range.clone()).await {
                Ok(content) => return Ok(content),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    async fn try_content(&self, file: u64, range: Range<u64>) -> io::Result<Vec<u8>> {
        let len = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        let local = {
            let _names = self.names.lock();
            self.local_path(file).map(|path| self.local.open(&path, OpenMode::Read)).transpose()?
        };
        if let Some(local) = local {
            let read = move || {
                let mut content = vec![0; len];
                local.read_full_at(&mut content, range.start).map(|_| content)
            };
            return run_blocking(read).await;
        }
        let parts = {
            let state = self.state.lock();
            let file = state.tree.file(file).ok_or(io::ErrorKind::NotFound)?;
            file.extents.parts(range)
        };
        self.log.read_parts(parts).await
    }

    /// Makes a local copy of a file, unless there is one.
    pub(super) async fn fetch(&self, file: u64) -> io::Result<()> {
        let gate = Arc::clone(self.fetching.lock().entry(file).or_default());
        let fetching = gate.lock().await;
        let missing = {
            let state = self.state.lock();
            let file = state.tree.file(file).ok_or(io::ErrorKind::NotFound)?;
            (!file.is_local).then(|| (self.dir.join(format!("{}.fetched", file.path)), file.len))
        };
        let fetched = match missing {
            Some((copy, len)) => self.copy(file, &copy, len).await,
            None => Ok(()),
        };
        drop(fetching);
        let mut gates = self.fetching.lock();
        // Another call may wait for this one.
        if Arc::strong_count(&gate) == 2 {
            gates.remove(&file);
        }
        fetched
    }

    async fn copy(&self, file: u64, copy: &Path, len: u64) -> io::Result<()> {
        // An earlier attempt may have left it.
        _ = self.local.remove_file(copy);
        let local = self.local.open(copy, OpenMode::CreateNew)?;
        let mut at = 0;
        while at < len {
            let end = len.min(at + STEP);
            let content = self.content(file, at..end).await?;
            local.write_all_at(&content, at).map_err(|(_, error)| error)?;
            at = end;
        }
        // The next start relies on local copies of segments.
        local.sync_data()?;
        let _names = self.names.lock();
        let path = self.state.lock().tree.file(file).map(|file| self.dir.join(&file.path));
        self.local.rename(copy, &path.ok_or(io::ErrorKind::NotFound)?)?;
        // Otherwise a power loss could bring an older copy back.
        self.local.sync_dir(parent_of(copy))?;
        if let Some(file) = self.state.lock().tree.file_mut(file) {
            file.now_local();
        }
        Ok(())
    }
}

impl SharedLog {
    /// Returns the content of consecutive parts of a file. Fails with `StaleNetworkFileHandle` if an object is gone
    /// because a checkpoint has moved its content.
    pub(super) async fn read_parts(&self, parts: Vec<(Range<u64>, Option<Source>)>) -> io::Result<Vec<u8>> {
        let len: u64 = parts.iter().map(|(part, _)| part.end - part.start).sum();
        let mut content = Vec::with_capacity(usize::try_from(len).unwrap_or_default());
        for (part, source) in parts {
            let end = content.len() + usize::try_from(part.end - part.start).unwrap_or(usize::MAX);
            match source {
                Some(Source::Memory(bytes)) => content.extend_from_slice(&bytes),
                Some(Source::Stored { object, from }) => {
                    let part = from..from + (part.end - part.start);
                    content.extend_from_slice(&self.stored(object, part).await?);
                }
                None => {}
            }
            content.resize(end, 0);
        }
        Ok(content)
    }

    async fn stored(&self, object: Position, range: Range<u64>) -> io::Result<Bytes> {
        let (path, len) = (self.names.data(object), range.end - range.start);
        match store::read_range(&*self.store, &path, range, self.deadline()).await {
            Ok(Some(content)) if content.len() as u64 == len => Ok(content),
            Ok(Some(_)) => Err(io::Error::new(io::ErrorKind::UnexpectedEof, format!("{path} is too short"))),
            Ok(None) => {
                Err(io::Error::new(io::ErrorKind::StaleNetworkFileHandle, format!("{path} is missing")))
            }
            Err(error) => Err(io::Error::other(format!("{path}: {error}"))),
        }
    }
}

/// Runs blocking file I/O without blocking the async tasks.
pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    if cfg!(test) {
        // The simulation has one thread.
        return work();
    }
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

impl FileState {
    /// Records that the file has a complete local copy.
    pub(super) fn now_local(&mut self) {
        self.is_local = true;
        self.extents.forget_memory();
    }
}
