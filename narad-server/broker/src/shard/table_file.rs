//! The file with the tables of a shard's coordinators. All calls block.
//!
//! After its first line, each line is one commit: a checksum, a space, and the new values as JSON. So a crash can tear
//! only the last line.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    path::PathBuf,
};

use narad_core::disk::{DiskExt, File, FileExt, OpenMode, parent_of};

use super::{ShardFiles, repeats::key::digest};

const FIRST_LINE: &[u8] = b"narad tables 1\n";
/// A file may grow by this much, and by its first length, until it is written anew.
const SLACK: u64 = 1 << 20;

/// New values of one table: the coordinated name, the scope, and the values by key. `None` removes a key.
pub(super) type Edit = (String, String, BTreeMap<String, Option<String>>);

/// A file that this process has written from its beginning.
pub(super) struct TableFile {
    file: Box<dyn File>,
    len: u64,
    first_len: u64,
}

impl TableFile {
    pub(super) fn path(files: &ShardFiles) -> PathBuf {
        files.root.join("coordinators/tables")
    }

    /// Returns all edits in their order. Fails if a line before the last one is damaged.
    pub(super) fn read(files: &ShardFiles) -> io::Result<Vec<Edit>> {
        let file = match files.disk.open(&Self::path(files), OpenMode::Read) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            file => file?,
        };
        let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, 0)?;
        let damaged = || io::Error::new(ErrorKind::InvalidData, "it is damaged, or of a later version");
        let text = bytes.strip_prefix(FIRST_LINE).ok_or_else(damaged)?;
        let mut lines: Vec<_> = text.split_inclusive(|&byte| byte == b'\n').map(decode).collect();
        // The first commit was synced before the file got its name, so no crash can have torn it.
        if lines.len() > 1 && lines.last().is_some_and(Option::is_none) {
            lines.pop();
        }
        let commits: Option<Vec<_>> = lines.into_iter().collect();
        Ok(commits.filter(|commits| !commits.is_empty()).ok_or_else(damaged)?.concat())
    }

    /// Replaces the file by one with only `edits`. A power loss leaves the old file or the new one.
    pub(super) fn replace(files: &ShardFiles, edits: &[Edit]) -> io::Result<Self> {
        let (disk, path) = (&files.disk, Self::path(files));
        let (new, bytes) = (path.with_extension("tmp"), [FIRST_LINE, &encode(edits)?].concat());
        disk.create_dir_all_durable(parent_of(&path))?;
        // An earlier attempt may have created the directory, and failed before this sync.
        disk.sync_dir(&files.root)?;
        match disk.remove_file(&new) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = disk.open(&new, OpenMode::CreateNew)?;
        file.write_all_at(&bytes, 0).map_err(|(_, error)| error)?;
        file.sync_data()?;
        drop(file);
        disk.rename(&new, &path)?;
        disk.sync_dir(parent_of(&path))?;
        let len = bytes.len() as u64;
        Ok(Self { file: disk.open(&path, OpenMode::ReadWrite)?, len, first_len: len })
    }

    /// Adds a commit that survives a power loss. A failure drops the file, because its end is unknown then.
    pub(super) fn append(self, edits: &[Edit]) -> io::Result<Self> {
        let line = encode(edits)?;
        self.file.write_all_at(&line, self.len).map_err(|(_, error)| error)?;
        self.file.sync_data()?;
        Ok(Self { len: self.len + line.len() as u64, ..self })
    }

    /// Returns true until old values may fill most of the file.
    pub(super) fn has_room(&self) -> bool {
        self.len < self.first_len * 2 + SLACK
    }
}

fn checksum(json: &[u8]) -> String {
    format!("{:032x} ", digest([json]))
}

fn encode(edits: &[Edit]) -> io::Result<Vec<u8>> {
    let json = serde_json::to_vec(edits)?;
    Ok([checksum(&json).as_bytes(), &json, b"\n"].concat())
}

fn decode(line: &[u8]) -> Option<Vec<Edit>> {
    let (stated, json) = line.strip_suffix(b"\n")?.split_at_checked(33)?;
    (stated == checksum(json).as_bytes()).then(|| serde_json::from_slice(json).ok())?
}
