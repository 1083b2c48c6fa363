//! Stores the first user's generated password in a file, because logs are read by more people and kept for longer.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use narad_core::{
    disk::{Disk, OpenMode},
    internal::FileExt,
    units::secret::Secret,
};

/// The file's name in the data directory. `LOCAL_ONLY` in narad-bucket and `is_of_the_machine` in narad-core must have
/// it too: they keep it out of buckets and backups.
const NAME: &str = "admin-password";

/// The file with the generated password, which exists until the password is changed.
#[derive(Debug, Clone)]
pub struct PasswordFile {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl PasswordFile {
    /// Creates a handle for the file in the data directory `dir`.
    pub fn new(disk: &Arc<dyn Disk>, dir: &Path) -> Self {
        Self { disk: Arc::clone(disk), dir: dir.to_owned() }
    }

    /// Returns the path of the file.
    pub fn path(&self) -> PathBuf {
        self.dir.join(NAME)
    }

    /// Returns true if the file exists.
    pub fn exists(&self) -> bool {
        self.disk.metadata(&self.path()).is_ok()
    }

    /// Writes the password and a line end, with mode 0600. The file is durable when this returns.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn store(&self, password: &Secret) -> io::Result<()> {
        // A start that was killed may have left a part of the file.
        self.remove()?;
        let file = self.disk.open(&self.path(), OpenMode::CreateNew)?;
        let len = password.expose().len() as u64;
        file.write_all_at(password.expose(), 0).map_err(|(_, error)| error)?;
        file.write_all_at(b"\n", len).map_err(|(_, error)| error)?;
        file.sync_data()?;
        self.disk.sync_dir(&self.dir)
    }

    /// Removes the file, if it exists.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove(&self) -> io::Result<()> {
        match self.disk.remove_file(&self.path()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}
