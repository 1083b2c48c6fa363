//! File handles of a `BucketDisk`, for files with and without a local copy.

use std::{
    io,
    ops::Range,
    sync::{Arc, OnceLock},
};

use narad_core::disk::{Access, File, FileId, OpenMode};
use parking_lot::Mutex;

use super::{evict::OpenGuard, id_of, state::Shared};

/// A file with a local copy.
#[derive(Debug)]
pub(super) struct OpenFile {
    opened: OpenGuard,
    local: Box<dyn File>,
}

impl OpenFile {
    pub(super) fn new(opened: OpenGuard, local: Box<dyn File>) -> Self {
        Self { opened, local }
    }
}

impl File for OpenFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.local.read_at(buf, offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        let OpenGuard { shared, file } = &self.opened;
        shared.wait_before_write(*file)?;
        let _writing = shared.writes.read();
        let written = self.local.write_at(buf, offset)?;
        shared.record_write(*file, offset, buf.get(..written).unwrap_or(buf))?;
        Ok(written)
    }

    fn sync_data(&self) -> io::Result<()> {
        if self.opened.shared.wait_for_file(self.opened.file)? { Ok(()) } else { self.local.sync_data() }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let OpenGuard { shared, file } = &self.opened;
        let _writing = shared.writes.read();
        self.local.set_len(len)?;
        shared.record_len(*file, len)
    }

    fn advise(&self, access: Access) {
        self.local.advise(access);
    }

    fn len(&self) -> io::Result<u64> {
        self.local.len()
    }

    fn id(&self) -> io::Result<Option<FileId>> {
        Ok(Some(id_of(self.opened.file)))
    }

    fn is_unlinked(&self) -> io::Result<bool> {
        self.local.is_unlinked()
    }
}

/// The minimum and maximum size of a fetch.
const MIN_FETCH: u64 = 64 << 10;
const MAX_FETCH: u64 = 4 << 20;

/// A segment without a local copy, open for reading.
#[derive(Debug)]
pub(super) struct RemoteFile {
    shared: Arc<Shared>,
    file: u64,
    window: Mutex<Window>,
    /// The local copy, once there is one.
    local: OnceLock<Box<dyn File>>,
}

/// The last part of a file that was fetched.
#[derive(Debug, Default)]
pub(super) struct Window {
    at: u64,
    content: Vec<u8>,
}

impl Window {
    /// Reads at `offset` of a file with `len` bytes. Fetches what is missing, and more than that for a sequential
    /// reader.
    pub(super) fn read(
        &mut self,
        buf: &mut [u8],
        offset: u64,
        len: u64,
        fetch: impl FnOnce(Range<u64>) -> io::Result<Vec<u8>>,
    ) -> io::Result<usize> {
        let left = len.saturating_sub(offset);
        let wanted = left.min(buf.len() as u64);
        if wanted == 0 {
            return Ok(0);
        }
        let end = self.at + self.content.len() as u64;
        if !(self.at..end).contains(&offset) {
            // A sequential reader gets four times as much each time.
            let next = if offset == end { self.content.len() as u64 * 4 } else { 0 };
            let range = offset..offset + left.min(wanted.max(next).clamp(MIN_FETCH, MAX_FETCH));
            *self = Self { at: offset, content: fetch(range)? };
        }
        let from = usize::try_from(offset - self.at).unwrap_or(usize::MAX);
        let mut rest = self.content.get(from..).unwrap_or_default();
        io::Read::read(&mut rest, buf)
    }
}

impl RemoteFile {
    pub(super) fn new(shared: Arc<Shared>, file: u64) -> Self {
        Self { shared, file, window: Mutex::default(), local: OnceLock::new() }
    }

    /// Returns the local copy, if there is one by now.
    fn local(&self) -> io::Result<Option<&dyn File>> {
        if self.local.get().is_none()
            && let Some(path) = self.shared.local_path(self.file)
        {
            return match self.shared.local.open(&path, OpenMode::Read) {
                Ok(opened) => Ok(Some(&**self.local.get_or_init(|| opened))),
                // It was removed just now, because the bucket has it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error),
            };
        }
        Ok(self.local.get().map(|file| &**file))
    }
}

impl File for RemoteFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        if let Some(local) = self.local()? {
            return local.read_at(buf, offset);
        }
        let len = self.len()?;
        self.window.lock().read(buf, offset, len, |range| {
            let (shared, file) = (Arc::clone(&self.shared), self.file);
            self.shared.wait_for_task(async move { shared.content(file, range).await })
        })
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<usize> {
        Err(io::ErrorKind::PermissionDenied.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.shared.wait_for_file(self.file).map(drop)
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::PermissionDenied.into())
    }

    fn len(&self) -> io::Result<u64> {
        if let Some(local) = self.local()? {
            return local.len();
        }
        self.shared.len_of(self.file).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn id(&self) -> io::Result<Option<FileId>> {
        Ok(Some(id_of(self.file)))
    }
}
