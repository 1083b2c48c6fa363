//! Errors in the settings.

use std::{fmt, path::PathBuf};

use narad_broker::security::secrets::masked_text;

use super::Source;

/// One error in the settings.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file does not exist or cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Unreadable {
        /// The file given by `--config`.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The file's extension is not a known format.
    #[error("{}: the name must end in .toml or .json", .0.display())]
    Extension(PathBuf),
    /// The file is not well formed.
    #[error("{}: {reason}", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The parser's message.
        reason: String,
    },
    /// The file contains a key that is not a setting.
    #[error("unknown key \"{}\" in {}{hint}", narad_core::internal::text::escaped(key), path.display())]
    UnknownKey {
        /// The key, with its section.
        key: String,
        /// The file.
        path: PathBuf,
        /// A suggestion or an explanation. Either empty, or begins with `; `.
        hint: String,
    },
    /// A variable has the prefix of a section but is not a setting.
    #[error("unknown variable {name}{hint}")]
    UnknownVariable {
        /// The variable.
        name: String,
        /// A suggestion or an explanation. Either empty, or begins with `; `.
        hint: String,
    },
    /// A variable's value is not UTF-8.
    #[error("the value of {0} is not UTF-8")]
    NotText(String),
    /// A value has the wrong type, is out of bounds or contradicts another one.
    #[error("{key}: {} ({from})", masked_text(reason))]
    Invalid {
        /// The setting.
        key: String,
        /// What is wrong, and what to write instead.
        reason: String,
        /// The origin of the value.
        from: Source,
    },
}

/// All errors in the settings. Nothing was opened.
#[derive(Debug)]
pub struct ConfigErrors(Vec<ConfigError>);

impl ConfigErrors {
    /// Returns `Ok` if `found` is empty.
    pub(super) fn unless_none(found: Vec<ConfigError>) -> Result<(), Self> {
        if found.is_empty() { Ok(()) } else { Err(Self(found)) }
    }

    /// Iterates over the errors. There is at least one.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &ConfigError> {
        self.0.iter()
    }
}

impl From<ConfigError> for ConfigErrors {
    fn from(error: ConfigError) -> Self {
        Self(vec![error])
    }
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [only] = self.0.as_slice() {
            return write!(f, "{only}");
        }
        write!(f, "{} settings cannot be used:", self.0.len())?;
        self.0.iter().try_for_each(|error| write!(f, "\n  {error}"))
    }
}

impl std::error::Error for ConfigErrors {}
