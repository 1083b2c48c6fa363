//! Fills a new data directory, and keeps brokers from serving it until it is complete.

use std::{io, path::Path};

use narad_cli::CliError;
use narad_core::{
    disk::{Disk, OpenMode, OsDisk},
    internal::{DiskExt, FileExt},
};

use crate::serve::COPY_OF_BUCKET;

/// Creates `dir` if it is missing, and fails if it has files.
pub(super) fn create_empty_directory(dir: &Path) -> Result<(), CliError> {
    let error = CliError::cannot_write(dir);
    OsDisk.create_dir_all_durable(dir).map_err(error)?;
    if OsDisk.list(dir).map_err(error)?.iter().any(|entry| entry.name != "lost+found") {
        return Err(error(io::Error::other("it has files; give a new or empty directory")));
    }
    Ok(())
}

/// Calls `fill` to copy files into `dir`, which must be empty or missing. If `fill` fails, the partial copy stays, with
/// a marker file that keeps a broker from serving it.
pub(super) fn fill_new_directory<T>(
    dir: &Path,
    fill: impl FnOnce() -> Result<T, CliError>,
) -> Result<T, CliError> {
    let error = CliError::cannot_write(dir);
    create_empty_directory(dir)?;
    let incomplete = dir.join(COPY_OF_BUCKET);
    let marked = OsDisk.open(&incomplete, OpenMode::CreateNew).and_then(|file| {
        file.write_all_at(b"incomplete 0\n", 0).map_err(|(_, error)| error)?;
        file.sync_data()?;
        OsDisk.sync_dir(dir)
    });
    marked.map_err(error)?;
    let filled = fill()?;
    OsDisk.remove_file(&incomplete).and_then(|()| OsDisk.sync_dir(dir)).map_err(error)?;
    Ok(filled)
}
