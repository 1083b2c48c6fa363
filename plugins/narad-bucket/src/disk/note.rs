//! The local file `BUCKET`: records which bucket the directory is a copy of, and since which session.
//!
//! It is locked as long as the directory is open.

use std::{io, path::Path};

use narad_core::disk::{Disk, File, FileExt};

/// The broker refuses a directory with this file if it is started without a bucket.
pub(super) const NAME: &str = "BUCKET";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Note {
    /// Identifies the bucket by the content of its first session object, which never changes.
    pub(super) bucket: String,
    /// The last session that opened the directory.
    pub(super) session: u64,
}

/// Locks the directory.
pub(super) fn lock(disk: &dyn Disk, dir: &Path) -> io::Result<Box<dyn File>> {
    disk.lock(&dir.join(NAME))
}

/// Parses the file. Returns `None` if it is empty, and `InvalidData` if it is damaged.
pub(super) fn read(file: &dyn File) -> io::Result<Option<Note>> {
    let mut bytes = vec![0; usize::try_from(file.len()?.min(1024)).unwrap_or_default()];
    file.read_exact_at(&mut bytes, 0)?;
    if bytes.is_empty() {
        return Ok(None);
    }
    let text = String::from_utf8_lossy(&bytes);
    // Format 2 has no checksum.
    let fields = match text.trim_end().split_once(" #") {
        Some((fields, sum)) => Some(fields).filter(|fields| checksum(fields) == sum),
        None => Some(text.trim_end()),
    };
    let note = fields.and_then(|fields| fields.split_once(' ')).and_then(|(bucket, session)| {
        Some(Note { bucket: bucket.to_owned(), session: session.parse().ok()? })
    });
    note.map(Some).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the file BUCKET is damaged"))
}

fn checksum(fields: &str) -> String {
    format!("{:08x}", crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, fields.as_bytes()))
}

pub(super) fn write(file: &dyn File, note: &Note) -> io::Result<()> {
    let fields = format!("{} {}", note.bucket, note.session);
    let text = format!("{fields} #{}\n", checksum(&fields));
    file.write_all_at(text.as_bytes(), 0).map_err(|(_, error)| error)?;
    file.set_len(text.len() as u64)?;
    file.sync_data()
}
