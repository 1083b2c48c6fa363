//! The file of `--failed`: saves lines that were refused or got no answer, for another attempt.
//!
//! Each failed line is passed to the operating system at once, so that no signal loses it.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use crate::error::CliError;

/// The file for failed lines, if one was requested.
pub(crate) struct FailedFile(Option<(PathBuf, File)>);

impl FailedFile {
    /// Creates or empties the file at `path`. Without a path, failed lines are not saved.
    ///
    /// # Errors
    /// The file cannot be created, or it is the `input`, which would be emptied before it is read.
    pub(crate) fn create(path: Option<&Path>, input: &Path) -> Result<Self, CliError> {
        let Some(path) = path else { return Ok(Self(None)) };
        if is_same_file(path, input) {
            let path = path.display();
            return Err(CliError::Usage(format!("--failed {path} is what --lines reads; give another file")));
        }
        let file =
            File::create(path).map_err(|source| CliError::CannotWrite { path: path.to_owned(), source })?;
        Ok(Self(Some((path.to_owned(), file))))
    }

    /// Returns the file's path, if there is one.
    pub(super) fn path(&self) -> Option<&Path> {
        self.0.as_ref().map(|(path, _)| path.as_path())
    }

    /// Saves one line.
    pub(super) fn keep(&mut self, line: &[u8]) -> Result<(), CliError> {
        let Some((path, file)) = &mut self.0 else { return Ok(()) };
        // One write per line, so that a signal in between does not join two lines.
        file.write_all(&[line, b"\n"].concat())
            .map_err(|source| CliError::CannotWrite { path: path.clone(), source })
    }
}

/// Returns true if both paths lead to the same file. `-` is standard input.
fn is_same_file(path: &Path, input: &Path) -> bool {
    let input = if input == Path::new("-") { Path::new("/dev/stdin") } else { input };
    let identity = |path: &Path| -> io::Result<_> {
        fs::metadata(path).map(|file| (file.is_file(), file.dev(), file.ino()))
    };
    matches!((identity(path), identity(input)), (Ok(one), Ok(other)) if one.0 && one == other)
}
