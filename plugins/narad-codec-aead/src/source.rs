//! Reads keys from a file or an environment variable. No error contains what was read.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

use narad_core::internal::text;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::Value;
use zeroize::Zeroizing;

use crate::KeyRing;

/// The maximum size of a key file. It has room for a thousand keys.
const MAX_FILE_BYTES: usize = 64 << 10;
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

/// Why the keys could not be read. Never contains a part of a key.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The key file cannot be read.
    #[error("key file {}: {source}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// Other users can read or write the key file. See [`KeyRing::from_file`].
    #[error("key file {} is open to other users (mode {mode:04o}): chmod 600 it, or mount it with the mode 0440", path.display())]
    Exposed {
        /// The file.
        path: PathBuf,
        /// Its mode.
        mode: u32,
    },
    /// The content of the key file is invalid.
    #[error("key file {}: {problem}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        problem: KeyProblem,
    },
    /// The content of the environment variable is invalid.
    #[error("environment variable {name}: {problem}")]
    Variable {
        /// The variable.
        name: String,
        /// What is wrong.
        problem: KeyProblem,
    },
    /// A user without rights over the machine named a file or a variable. The codec did not look at it.
    #[error("keys: only an admin may say where keys are; without it they are those in {DEFAULT_VARIABLE}")]
    NotForTopics,
    /// The active key does not exist.
    #[error("key {id} is to encrypt new frames and is not there; there are {known:?}")]
    NoActive {
        /// Its number.
        id: u32,
        /// The numbers of the existing keys.
        known: Vec<u32>,
    },
    /// Keys that came from neither a file nor a variable are invalid.
    #[error(transparent)]
    Text(#[from] KeyProblem),
}

/// Why a list of keys is invalid. Lines are counted from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyProblem {
    /// The variable is not set.
    #[error("it is not set")]
    NotSet,
    /// The content is not UTF-8.
    #[error("it is not text in UTF-8, or in UTF-16 with a byte order mark")]
    NotText,
    /// The path is not a regular file.
    #[error("it is not a regular file")]
    NotAFile,
    /// The file is too large for a list of keys.
    #[error("it is larger than {} KiB", MAX_FILE_BYTES >> 10)]
    TooLarge,
    /// It contains no key.
    #[error("it holds no key")]
    Empty,
    /// The colon between number and key is missing.
    #[error("line {line}: expected <number>:<key in base64>")]
    NoColon {
        /// The line number.
        line: usize,
    },
    /// The text before the colon is not a valid number.
    #[error("line {line}: the number before the colon is not one of 1 to 4294967295")]
    Number {
        /// The line number.
        line: usize,
    },
    /// The text after the colon is not base64.
    #[error("line {line}: key {id} is not base64 with its padding")]
    Encoding {
        /// The line number.
        line: usize,
        /// The key's number.
        id: u32,
    },
    /// The key is shorter or longer than 32 bytes.
    #[error(
        "line {line}: key {id} has another length than 32 bytes; if its base64 is wrapped, join the lines"
    )]
    Length {
        /// The line number.
        line: usize,
        /// The key's number.
        id: u32,
    },
    /// Two keys have the same number.
    #[error("line {line}: there is a key {id} already")]
    Twice {
        /// The line of the second one.
        line: usize,
        /// The number.
        id: u32,
    },
    /// The key derivation failed.
    #[error("a key could not be prepared")]
    Derivation,
}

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
    /// `Unreadable`. `Exposed` if other users can read or write the file. `File` if its content is invalid.
    pub fn from_file(path: &Path) -> Result<Self, KeyError> {
        let unreadable = |source| KeyError::Unreadable { path: path.to_owned(), source };
        let file = |problem| KeyError::File { path: path.to_owned(), problem };
        // Check the kind of file before opening it. Opening a FIFO would wait for its other end. A special file of the
        // kernel has length 0, and reading it could wait too.
        let metadata = fs::metadata(path).map_err(unreadable)?;
        if !metadata.is_file() {
            return Err(file(KeyProblem::NotAFile));
        }
        if metadata.len() == 0 {
            return Err(file(KeyProblem::Empty));
        }
        let opened = fs::File::open(path).map_err(unreadable)?;
        check_mode(path, &opened.metadata().map_err(unreadable)?)?;
        let text = text::read(opened, MAX_FILE_BYTES).map_err(|error| match error.kind() {
            io::ErrorKind::FileTooLarge => file(KeyProblem::TooLarge),
            io::ErrorKind::InvalidData => file(KeyProblem::NotText),
            _ => unreadable(error),
        })?;
        Self::from_text(&text).map_err(file)
    }

    /// Reads the keys in an environment variable. Prefer a file: anyone who can read the environment of the process
    /// has the keys.
    ///
    /// # Errors
    /// `Variable` if it is not set, or its content is invalid.
    pub fn from_env(name: &str) -> Result<Self, KeyError> {
        let variable = |problem| KeyError::Variable { name: name.to_owned(), problem };
        let text = Zeroizing::new(env::var(name).map_err(|error| {
            variable(match error {
                env::VarError::NotPresent => KeyProblem::NotSet,
                env::VarError::NotUnicode(_) => KeyProblem::NotText,
            })
        })?);
        Self::from_text(&text).map_err(variable)
    }
}

#[cfg(unix)]
fn check_mode(path: &Path, metadata: &fs::Metadata) -> Result<(), KeyError> {
    use std::os::unix::fs::MetadataExt;

    let mode = metadata.mode() & 0o7777;
    let group_may_read = metadata.uid() == 0 || metadata.gid() == rustix::process::getegid().as_raw();
    let forbidden = if group_may_read { 0o037 } else { 0o077 };
    if mode & forbidden == 0 { Ok(()) } else { Err(KeyError::Exposed { path: path.to_owned(), mode }) }
}

#[cfg(not(unix))]
fn check_mode(_: &Path, _: &fs::Metadata) -> Result<(), KeyError> {
    Ok(())
}
