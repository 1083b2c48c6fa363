//! `PluginDir`: a directory in which a plugin keeps a few small files beside the data of its topic.
//!
//! All access goes through the trait `Disk`. A plugin never reaches a file outside its own directory.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use crate::{
    disk::{
        Disk, DiskExt, FileExt, FileKind, Metadata, OpenMode,
        files::{kind, make_directory, open_file, stat, sync_dir, unlink, unusable},
    },
    error::{Error, Result},
};

/// The largest file that a plugin can keep: 4 MiB.
pub const MAX_PLUGIN_FILE_BYTES: usize = 4 << 20;
/// How many files a plugin can keep at once.
pub const MAX_PLUGIN_FILES: usize = 256;
/// The longest name of a file.
const MAX_NAME_BYTES: usize = 100;
/// The suffix of unfinished files. No finished file has it.
const UNFINISHED: &str = ".tmp";

/// Reads or changes the directory that it is given.
pub type Visit<'a> = &'a mut dyn FnMut(&dyn Disk, &Path) -> Result<()>;

/// Gives access to the parent directory of all plugin directories. The store implements it, because it knows when they
/// can be used.
pub trait PluginPlace: std::fmt::Debug + Send + Sync + 'static {
    /// Calls `visit` with the parent of the plugin directories. Creates nothing. The directory may not exist.
    ///
    /// # Errors
    /// The error of `visit`, or the reason why the directory cannot be used.
    fn look(&self, visit: Visit<'_>) -> Result<()>;

    /// Durably creates the parent of the plugin directories, and calls `visit` with it. During the call nothing else
    /// moves or changes it.
    ///
    /// # Errors
    /// The error of `visit`, or the reason why the directory cannot be changed.
    fn change(&self, visit: Visit<'_>) -> Result<()>;
}

/// Stores the files of plugins, separately for each plugin.
///
/// The store implements it. A plugin that contains other plugins can implement it for them
/// ([`PluginContext::keeping_in`](super::PluginContext::keeping_in)). A codec that encrypts the output of another one
/// must do so.
///
/// Each method has the same guarantees and errors as the method of that name in [`PluginDir`].
pub trait PluginFiles: std::fmt::Debug + Send + Sync + 'static {
    /// Returns the names of `plugin`'s files, sorted.
    ///
    /// # Errors
    /// As [`PluginDir::list`].
    fn list(&self, plugin: &str) -> Result<Vec<String>>;

    /// Returns the content of a file, or `None` if it does not exist.
    ///
    /// # Errors
    /// As [`PluginDir::read`].
    fn read(&self, plugin: &str, name: &str) -> Result<Option<Vec<u8>>>;

    /// Writes a file, durably and atomically.
    ///
    /// # Errors
    /// As [`PluginDir::write`].
    fn write(&self, plugin: &str, name: &str, bytes: &[u8]) -> Result<()>;

    /// Removes a file, durably.
    ///
    /// # Errors
    /// As [`PluginDir::remove`].
    fn remove(&self, plugin: &str, name: &str) -> Result<()>;
}

/// A plugin's own directory beside the data: `topics/<topic>/plugins/<plugin>/`. Cheap to clone.
///
/// It is for a few small files, such as dictionaries: at most 256 ([`MAX_PLUGIN_FILES`]) of at most 4 MiB each
/// ([`MAX_PLUGIN_FILE_BYTES`]). A file name has 1 to 100 of `A-Z a-z 0-9 . _ -`, begins with a letter or digit and
/// does not end in `.tmp`. Every method does file I/O and can block. Call it only in a constructor, in
/// [`Codec::maintain`](super::Codec::maintain) and in [`Codec::check_keys`](super::Codec::check_keys).
///
/// The directory belongs to the topic: it is deleted, set aside and backed up with it. Plugins of the same name in
/// one topic share it.
#[derive(Debug, Clone)]
pub struct PluginDir {
    files: Arc<dyn PluginFiles>,
    plugin: Arc<str>,
}

impl PluginDir {
    /// Creates the directory of `plugin` in `files`. `plugin` must be a name that a registry accepts.
    pub(super) fn new(files: Arc<dyn PluginFiles>, plugin: &str) -> Self {
        Self { files, plugin: plugin.into() }
    }

    /// Returns the names of the files, sorted. Files that a crash left unfinished are not included.
    ///
    /// # Errors
    /// `Io`. `Unusable` if something else is in the place of the directory.
    pub fn list(&self) -> Result<Vec<String>> {
        self.files.list(&self.plugin)
    }

    /// Returns the content of a file, or `None` if it does not exist.
    ///
    /// # Errors
    /// `InvalidArgument` for an invalid name. `Unusable` if it is not a regular file of at most 4 MiB. `Io`.
    pub fn read(&self, name: &str) -> Result<Option<Vec<u8>>> {
        check_file_name(name)?;
        self.files.read(&self.plugin, name)
    }

    /// Creates or replaces a file. Once this returns `Ok`, the new content survives a power loss. A crash before that
    /// leaves either the old or the new content, never a mix.
    ///
    /// # Errors
    /// `InvalidArgument` for an invalid name, a file that is too large, or one file too many. `DiskFull`, `Io`. After
    /// an error, the file has the old or the new content: write it again.
    pub fn write(&self, name: &str, bytes: &[u8]) -> Result<()> {
        check_file_name(name)?;
        if bytes.len() > MAX_PLUGIN_FILE_BYTES {
            let reason =
                format!("{name} has {} bytes; at most {MAX_PLUGIN_FILE_BYTES} are kept", bytes.len());
            return Err(Error::InvalidArgument { name: "plugin file", reason });
        }
        self.files.write(&self.plugin, name, bytes)
    }

    /// Removes a file, durably. It is no error if the file does not exist.
    ///
    /// # Errors
    /// `InvalidArgument` for an invalid name. `Io`: the file may still exist.
    pub fn remove(&self, name: &str) -> Result<()> {
        check_file_name(name)?;
        self.files.remove(&self.plugin, name)
    }
}

/// Stores each plugin's files in its own directory below a `PluginPlace`.
#[derive(Debug)]
pub(super) struct InPlace(pub(super) Arc<dyn PluginPlace>);

impl PluginFiles for InPlace {
    fn list(&self, plugin: &str) -> Result<Vec<String>> {
        let mut names = Vec::new();
        self.0.look(&mut |disk, parent| {
            names = names_in(disk, &parent.join(plugin))?;
            Ok(())
        })?;
        Ok(names)
    }

    fn read(&self, plugin: &str, name: &str) -> Result<Option<Vec<u8>>> {
        let mut content = None;
        self.0.look(&mut |disk, parent| {
            let dir = parent.join(plugin);
            content = if is_directory(disk, &dir)? { content_of(disk, &dir.join(name))? } else { None };
            Ok(())
        })?;
        Ok(content)
    }

    fn write(&self, plugin: &str, name: &str, bytes: &[u8]) -> Result<()> {
        self.0.change(&mut |disk, parent| {
            let dir = parent.join(plugin);
            make_directory(disk, &dir)?;
            let names = names_in(disk, &dir)?;
            if names.len() >= MAX_PLUGIN_FILES && !names.iter().any(|other| other == name) {
                let reason =
                    format!("{name} would be one of more than {MAX_PLUGIN_FILES}; remove others first");
                return Err(Error::InvalidArgument { name: "plugin file", reason });
            }
            replace(disk, &dir, name, bytes)
        })
    }

    fn remove(&self, plugin: &str, name: &str) -> Result<()> {
        self.0.change(&mut |disk, parent| {
            let dir = parent.join(plugin);
            if !is_directory(disk, &dir)? {
                return Ok(());
            }
            unlink(disk, &dir.join(name))?;
            sync_dir(disk, &dir)
        })
    }
}

/// The `PluginPlace` of a log without a topic.
#[derive(Debug)]
pub(super) struct Alone {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    turn: Mutex<()>,
}

impl Alone {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: PathBuf) -> Self {
        Self { disk, dir, turn: Mutex::default() }
    }
}

impl PluginPlace for Alone {
    fn look(&self, visit: Visit<'_>) -> Result<()> {
        visit(&*self.disk, &self.dir)
    }

    fn change(&self, visit: Visit<'_>) -> Result<()> {
        let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        make_directory(&*self.disk, &self.dir)?;
        visit(&*self.disk, &self.dir)
    }
}

/// Rejects names that could escape the directory or collide with an unfinished file.
fn check_file_name(name: &str) -> Result<()> {
    let fits = (1..=MAX_NAME_BYTES).contains(&name.len())
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        && !name.ends_with(UNFINISHED);
    if fits {
        return Ok(());
    }
    let reason = format!(
        "{name:?} is not 1 to {MAX_NAME_BYTES} of A-Z a-z 0-9 . _ - that begin with a letter or digit and do not end in \
         {UNFINISHED}"
    );
    Err(Error::InvalidArgument { name: "plugin file", reason })
}

fn names_in(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>> {
    if !is_directory(disk, dir)? {
        return Ok(Vec::new());
    }
    let entries = disk.list(dir).map_err(|error| Error::io("list", dir, error))?;
    let files = entries.into_iter().filter(|entry| entry.kind == FileKind::File);
    let names = files.filter_map(|entry| entry.name.into_string().ok());
    let mut names: Vec<String> = names.filter(|name| check_file_name(name).is_ok()).collect();
    names.sort();
    Ok(names)
}

/// Returns true if `path` is a directory, and false if nothing is there. Any other entry, including a link, is an
/// error.
fn is_directory(disk: &dyn Disk, path: &Path) -> Result<bool> {
    match kind(disk, path)? {
        None => Ok(false),
        Some(FileKind::Directory) => Ok(true),
        Some(_) => Err(unusable(path, "this has to be a directory, and links are not followed")),
    }
}

fn content_of(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>> {
    let Some(Metadata { kind, len, .. }) = stat(disk, path)? else { return Ok(None) };
    if kind != FileKind::File {
        return Err(unusable(path, "a plugin's file has to be a regular file"));
    }
    match usize::try_from(len).ok().filter(|len| *len <= MAX_PLUGIN_FILE_BYTES) {
        Some(len) => disk.read_small(path, len).map(Some).map_err(|error| Error::io("read", path, error)),
        None => {
            Err(unusable(path, &format!("{len} bytes; a plugin's file has at most {MAX_PLUGIN_FILE_BYTES}")))
        }
    }
}

/// Writes a temporary file and renames it, so that `name` is never partly written.
fn replace(disk: &dyn Disk, dir: &Path, name: &str, bytes: &[u8]) -> Result<()> {
    let (path, unfinished) = (dir.join(name), dir.join(format!("{name}{UNFINISHED}")));
    unlink(disk, &unfinished)?;
    let written = write_whole(disk, &unfinished, bytes)
        .and_then(|()| disk.rename(&unfinished, &path).map_err(|error| Error::io("rename", &path, error)));
    if written.is_err() {
        // If this fails too, the next write removes the file.
        let _ = disk.remove_file(&unfinished);
    }
    written.and_then(|()| sync_dir(disk, dir))
}

fn write_whole(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<()> {
    let file = open_file(disk, path, OpenMode::CreateNew)?;
    file.write_all_at(bytes, 0).map_err(|(_, error)| Error::io("write", path, error))?;
    file.sync_data().map_err(|error| Error::io("fsync", path, error))
}
