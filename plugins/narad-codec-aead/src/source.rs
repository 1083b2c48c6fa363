//! Reads keys from a file or an environment variable. No error contains what was read.

use std::{
    env, fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use narad_core::internal::text;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::Value;
use zeroize::Zeroizing;

use crate::{KeyRing, key::NO_KEY};

/// The maximum size of a key file. It has room for a thousand keys.
const MAX_FILE_BYTES: usize = 64 << 10;
const NOT_TEXT: &str = "it is not text in UTF-8, or in UTF-16 with a byte order mark";
/// The environment variable with the keys if the configuration names no other source.
pub const DEFAULT_VARIABLE: &str = "NARAD_AEAD_KEYS";

/// The source of the keys.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema)]
#[schemars(deny_unknown_fields, rename_all = "lowercase")]
#[non_exhaustive]
pub enum KeySource {
    /// A file that other users cannot read, with one key per line: `<number>:<32 bytes in base64>`. The last key
    /// encrypts.
    File(PathBuf),
    /// An environment variable with the same content. Commas can separate the keys.
    Env(String),
}

impl Default for KeySource {
    fn default() -> Self {
        Self::Env(DEFAULT_VARIABLE.to_owned())
    }
}

/// Written by hand, so that no error repeats the value. It may be a key that was put here by mistake.
impl<'de> Deserialize<'de> for KeySource {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        const EXPECTED: &str =
            "keys: expected {\"file\": PATH} or {\"env\": NAME}; keys themselves are not put here";
        let refused = || D::Error::custom(EXPECTED);
        let source = Value::deserialize(deserializer)?;
        let source = source.as_object().filter(|source| source.len() == 1).ok_or_else(refused)?;
        let text = |key: &str| source.get(key).and_then(Value::as_str);
        match (text("file"), text("env")) {
            (Some(path), _) => Ok(Self::File(path.into())),
            (None, Some(name)) if is_variable(name) => Ok(Self::Env(name.to_owned())),
            _ => Err(refused()),
        }
    }
}

/// Returns true if an environment variable can have this name.
fn is_variable(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Why the keys could not be read, as a message for the operator. Never contains a part of a key.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct KeyError(pub(crate) String);

impl KeySource {
    /// Reads the keys.
    ///
    /// # Errors
    /// If the file cannot be read, if other users can read it, if the variable is not set, or if [`KeyRing::parse`]
    /// fails.
    pub fn read(&self) -> Result<KeyRing, KeyError> {
        match self {
            Self::File(path) => KeyRing::from_file(path),
            Self::Env(name) => KeyRing::from_env(name),
        }
    }
}

impl KeyRing {
    /// Reads the keys in a file. Only its owner may have rights to it. Its group may also read it, if root owns the
    /// file or the group is that of this process: Kubernetes and systemd hand out secrets like that.
    ///
    /// # Errors
    /// If the file cannot be read, if other users can read or write it, or if its content is invalid.
    pub fn from_file(path: &Path) -> Result<Self, KeyError> {
        let file = |problem: &str| KeyError(format!("key file {}: {problem}", path.display()));
        let unreadable = |error: io::Error| file(&error.to_string());
        // Check the kind of file before opening it. Opening a FIFO would wait for its other end. A special file of the
        // kernel has length 0, and reading it could wait too.
        let metadata = fs::metadata(path).map_err(unreadable)?;
        if !metadata.is_file() {
            return Err(file("it is not a regular file"));
        }
        if metadata.len() == 0 {
            return Err(file(NO_KEY));
        }
        let opened = fs::File::open(path).map_err(unreadable)?;
        check_mode(path, &opened.metadata().map_err(unreadable)?)?;
        let text = text::read(opened, MAX_FILE_BYTES).map_err(|error| match error.kind() {
            io::ErrorKind::FileTooLarge => file(&format!("it is larger than {} KiB", MAX_FILE_BYTES >> 10)),
            io::ErrorKind::InvalidData => file(NOT_TEXT),
            _ => unreadable(error),
        })?;
        Self::parse(&text).map_err(|error| file(&error.0))
    }

    /// Reads the keys in an environment variable. Prefer a file: anyone who can read the environment of the process
    /// has the keys.
    ///
    /// # Errors
    /// If it is not set, or its content is invalid.
    pub fn from_env(name: &str) -> Result<Self, KeyError> {
        let variable = |problem: &str| KeyError(format!("environment variable {name}: {problem}"));
        let text = Zeroizing::new(env::var(name).map_err(|error| {
            variable(match error {
                env::VarError::NotPresent => "it is not set",
                env::VarError::NotUnicode(_) => NOT_TEXT,
            })
        })?);
        Self::parse(&text).map_err(|error| variable(&error.0))
    }
}

fn check_mode(path: &Path, metadata: &fs::Metadata) -> Result<(), KeyError> {
    let mode = metadata.mode() & 0o7777;
    let group_may_read = metadata.uid() == 0 || metadata.gid() == rustix::process::getegid().as_raw();
    let forbidden = if group_may_read { 0o037 } else { 0o077 };
    if mode & forbidden == 0 {
        return Ok(());
    }
    Err(KeyError(format!(
        "key file {} is open to other users (mode {mode:04o}): chmod 600 it, or mount it with the mode 0440",
        path.display()
    )))
}
