//! The manifest of a backup: which files it has, and their checksums.

use std::{
    collections::HashSet,
    io,
    path::{Component, Path, PathBuf},
};

use narad_core::{
    disk::{Disk, File, FileKind, OpenMode},
    internal::{FileExt, named},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};

/// The folder in a backup that holds the files.
pub(crate) const DATA: &str = "data";
/// The name of the manifest.
pub(crate) const MANIFEST: &str = "backup.json";
/// The field of the manifest that has the checksum of all others. Older backups lack it.
const CHECKSUM: &str = "sha256";
/// The version of the format.
const FORMAT: u32 = 1;

/// Describes a backup. It is written last, so a backup without one is incomplete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The version of the format.
    pub format: u32,
    /// The version of the broker.
    pub narad: String,
    /// The instant of the snapshot, in Unix milliseconds.
    pub taken_at_ms: i64,
    /// The names of the topics.
    pub topics: Vec<String>,
    /// The paths of the directories, parents before their children.
    pub dirs: Vec<String>,
    /// The files.
    pub files: Vec<FileRecord>,
    /// Links and other entries that are not in the backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
}

/// A file in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRecord {
    /// Its path below the data directory.
    pub path: String,
    /// Its length in bytes.
    pub len: u64,
    /// The SHA-256 checksum in hexadecimal digits. A linked segment has none, because it was not read. Its frames have
    /// checksums.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
}

impl Manifest {
    /// Creates a manifest that [`write`](crate::write) completes.
    pub fn new(taken_at_ms: i64, topics: Vec<String>) -> Self {
        let narad = env!("CARGO_PKG_VERSION").to_owned();
        let (dirs, files, left_out) = Default::default();
        Self { format: FORMAT, narad, taken_at_ms, topics, dirs, files, left_out }
    }

    /// Reads the manifest of the backup at `dir`.
    ///
    /// # Errors
    /// There is no complete backup, it is of a newer version, the manifest is damaged, or a path in it leads elsewhere.
    pub fn read(disk: &dyn Disk, dir: &Path) -> io::Result<Self> {
        let file = disk.open(&dir.join(MANIFEST), OpenMode::Read).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                let reason = format!("it has no {MANIFEST}, so it is no backup, or an incomplete one");
                io::Error::new(io::ErrorKind::NotFound, reason)
            }
            _ => error,
        })?;
        let bytes = read_to_end(&*file)?;
        let invalid =
            |reason: String| io::Error::new(io::ErrorKind::InvalidData, format!("{MANIFEST}: {reason}"));
        let mut fields: Value = serde_json::from_slice(&bytes).map_err(|error| invalid(error.to_string()))?;
        let sha256 = fields.as_object_mut().and_then(|fields| fields.remove(CHECKSUM));
        let manifest = Self::deserialize(&fields).map_err(|error| invalid(error.to_string()))?;
        if manifest.format > FORMAT {
            return Err(invalid(format!("narad {} wrote it, which is newer", manifest.narad)));
        }
        let paths = manifest.files.iter().map(|file| &file.path).chain(&manifest.dirs);
        if let Some(path) = paths.into_iter().find(|path| !is_below(path)) {
            return Err(invalid(format!("{path:?} is not below the data directory")));
        }
        let damage = match sha256 {
            Some(stated) => (stated != checksum(&mut fields)).then(|| "its checksum is wrong".to_owned()),
            None => manifest
                .unlisted(disk, &dir.join(DATA))?
                .map(|path| format!("{} is not listed", path.display())),
        };
        damage.map_or(Ok(manifest), |damage| Err(invalid(format!("the backup is damaged: {damage}"))))
    }

    /// Returns the content of the manifest's file.
    pub(crate) fn encode(&self) -> io::Result<Vec<u8>> {
        let mut fields = serde_json::to_value(self)?;
        let sha256 = checksum(&mut fields);
        if let Some(fields) = fields.as_object_mut() {
            fields.insert(CHECKSUM.to_owned(), sha256.into());
        }
        Ok(serde_json::to_vec(&fields)?)
    }

    /// Returns a file below `data` that the manifest does not list. Skips the hidden files that other programs leave.
    fn unlisted(&self, disk: &dyn Disk, data: &Path) -> io::Result<Option<PathBuf>> {
        let listed: HashSet<&Path> = self.files.iter().map(|file| Path::new(&file.path)).collect();
        let mut dirs = vec![PathBuf::new()];
        while let Some(dir) = dirs.pop() {
            let full: PathBuf = data.components().chain(dir.components()).collect();
            let entries = match disk.list(&full) {
                // The restore names the files that are missing.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                entries => entries.map_err(named(&full))?,
            };
            for entry in entries {
                let (path, is_hidden) =
                    (dir.join(&entry.name), entry.name.as_encoded_bytes().starts_with(b"."));
                match entry.kind {
                    FileKind::Directory => dirs.push(path),
                    FileKind::File if !is_hidden && !listed.contains(&*path) => return Ok(Some(path)),
                    _ => {}
                }
            }
        }
        Ok(None)
    }
}

/// Covers the stored values, with sorted keys and without white space. So a manifest stays valid if a tool formats it,
/// and if another version knows more fields or fewer.
fn checksum(fields: &mut Value) -> String {
    fields.sort_all_objects();
    hex::encode(Sha256::digest(fields.to_string()))
}

/// Reads a whole file without asking for its length, which an object store does not report.
fn read_to_end(file: &dyn File) -> io::Result<Vec<u8>> {
    let (mut bytes, mut buf) = (Vec::new(), vec![0; 64 << 10]);
    loop {
        let read = file.read_full_at(&mut buf, bytes.len() as u64)?;
        bytes.extend_from_slice(buf.get(..read).unwrap_or_default());
        if read < buf.len() {
            return Ok(bytes);
        }
    }
}

fn is_below(path: &str) -> bool {
    !path.is_empty() && Path::new(path).components().all(|part| matches!(part, Component::Normal(_)))
}
