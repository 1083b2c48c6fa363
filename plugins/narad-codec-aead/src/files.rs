//! Encrypts the files of the nested codecs. A dictionary is made of records, so it would reveal them to anyone who
//! has the disk.
//!
//! The files are in this codec's own directory as `<codec>.<file>`. Each is bound to its topic and its name.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use narad_core::{Error, Result, identity::LogIdentity, internal::PluginFiles, plugin::PluginDir};

use crate::{error::AeadError, layout::file_bound_to, safe::Safe};

/// Keeps the files of nested codecs in `dir`, encrypted.
#[derive(Debug)]
pub(crate) struct SealedFiles {
    dir: PluginDir,
    safe: Arc<Safe>,
    log: LogIdentity,
    /// True if a file is encrypted with an old key.
    is_of_before: AtomicBool,
}

impl SealedFiles {
    pub(crate) fn new(dir: PluginDir, safe: Arc<Safe>, log: LogIdentity) -> Self {
        Self { dir, safe, log, is_of_before: AtomicBool::new(false) }
    }

    pub(crate) fn dir(&self) -> &PluginDir {
        &self.dir
    }

    /// Returns true if [`renew`](Self::renew) has a file to encrypt again.
    pub(crate) fn wants_renewal(&self) -> bool {
        self.is_of_before.load(Ordering::Relaxed)
    }

    /// Encrypts files of old keys again with the active key, so that an old key is not needed longer than its frames.
    /// Skips files whose key is missing.
    pub(crate) fn renew(&self) -> Result<()> {
        for kept in self.dir.list()? {
            let Some(stored) = self.dir.read(&kept)?.filter(|stored| self.safe.is_of_before(stored)) else {
                continue;
            };
            if let Ok(clear) = self.safe.open(&stored, |prefix| file_bound_to(prefix, &self.log, &kept)) {
                self.put(&kept, &clear)?;
            }
        }
        self.is_of_before.store(false, Ordering::Relaxed);
        Ok(())
    }

    fn put(&self, kept: &str, clear: &[u8]) -> Result<()> {
        let mut sealed = Vec::with_capacity(clear.len().saturating_add(Safe::OVERHEAD));
        let bound = |prefix: &_| file_bound_to(prefix, &self.log, kept);
        let fill = |out: &mut Vec<u8>| {
            out.extend_from_slice(clear);
            Ok(())
        };
        self.safe.seal(&mut sealed, bound, fill).map_err(|source| Error::Plugin {
            plugin: "aead".to_owned(),
            operation: "encrypt",
            source: source.into(),
        })?;
        self.dir.write(kept, &sealed)
    }
}

impl PluginFiles for SealedFiles {
    fn list(&self, plugin: &str) -> Result<Vec<String>> {
        let kept = self.dir.list()?.into_iter();
        Ok(kept.filter_map(|kept| Some(kept.strip_prefix(plugin)?.strip_prefix('.')?.to_owned())).collect())
    }

    /// A file that cannot be decrypted counts as unusable, not as lost. Everything that does not need it still works.
    fn read(&self, plugin: &str, name: &str) -> Result<Option<Vec<u8>>> {
        let kept = kept_as(plugin, name);
        let Some(stored) = self.dir.read(&kept)? else { return Ok(None) };
        let opened = self.safe.open(&stored, |prefix| file_bound_to(prefix, &self.log, &kept));
        if opened.is_ok() && self.safe.is_of_before(&stored) {
            self.is_of_before.store(true, Ordering::Relaxed);
        }
        opened.map(Some).map_err(|error| unusable(kept, &error))
    }

    fn write(&self, plugin: &str, name: &str, bytes: &[u8]) -> Result<()> {
        self.put(&kept_as(plugin, name), bytes)
    }

    fn remove(&self, plugin: &str, name: &str) -> Result<()> {
        self.dir.remove(&kept_as(plugin, name))
    }
}

/// Returns the name of the encrypted file. Names of plugins have no full stop, so no two files get the same name.
fn kept_as(plugin: &str, name: &str) -> String {
    format!("{plugin}.{name}")
}

fn unusable(kept: String, error: &AeadError) -> Error {
    Error::Unusable { path: kept.into(), reason: error.to_string() }
}
