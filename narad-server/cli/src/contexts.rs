//! The contexts file: named brokers, each with the user to log in as. Only its owner may read it, because it holds
//! passwords.
//!
//! A save replaces the file completely or not at all: the new file is written under another name, synced and renamed.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use narad_core::internal::text;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::error::CliError;

const MAX_FILE_BYTES: usize = 16 << 20;

/// A broker and the user to log in as.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Context {
    /// The broker's address, as `--server` takes it.
    pub(super) server: String,
    /// The user; `None` for a broker without security.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) user: Option<String>,
    /// The user's password; `None` to ask for it each time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) password: Option<Zeroizing<String>>,
    /// An API token, instead of the user and the password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<Zeroizing<String>>,
    /// The certificates to trust, instead of those of the system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) ca_file: Option<PathBuf>,
    /// The certificate to show to the broker, and its key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) client_cert: Option<PathBuf>,
}

/// All contexts, and the one that is used by default.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Contexts {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) selected: Option<String>,
    #[serde(default)]
    pub(super) contexts: BTreeMap<String, Context>,
}

impl Contexts {
    /// Reads the contexts from the file; there are none if it does not exist.
    pub(super) fn load() -> Result<Self, CliError> {
        let Some(path) = path() else { return Ok(Self::default()) };
        let refuse = |reason: String| CliError::Contexts { path: path.clone(), reason };
        let file = match fs::File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(refuse(error.to_string())),
        };
        let mode = file.metadata().map_err(|error| refuse(error.to_string()))?.permissions().mode();
        if mode & 0o077 != 0 {
            return Err(refuse("others may read it, and it holds passwords: chmod 600 it".to_owned()));
        }
        let text = text::read(file, MAX_FILE_BYTES).map_err(|error| refuse(error.to_string()))?;
        serde_json::from_str(&text).map_err(|error| {
            // serde's message would quote the input, which may be a password.
            refuse(format!("line {}, column {} is not understood", error.line(), error.column()))
        })
    }

    /// Writes the contexts to the file, durably.
    pub(super) fn save(&self) -> Result<(), CliError> {
        let Some(path) = path() else {
            let reason = "there is no HOME and no XDG_CONFIG_HOME to keep it in".to_owned();
            return Err(CliError::Contexts { path: PathBuf::from("contexts.json"), reason });
        };
        let text = serde_json::to_string_pretty(self).map(Zeroizing::new).map_err(io::Error::from);
        let saved = text.and_then(|text| replace(&path, text.as_bytes()));
        saved.map_err(|error| CliError::Contexts { path, reason: error.to_string() })
    }

    /// Returns the context `name`.
    pub(super) fn get(&self, name: &str) -> Result<&Context, CliError> {
        self.contexts.get(name).ok_or_else(|| {
            CliError::Usage(format!("there is no context {name}; `narad ctx ls` lists those there are"))
        })
    }
}

/// Returns `$XDG_CONFIG_HOME/narad/contexts.json`, or `~/.narad/contexts.json`.
fn path() -> Option<PathBuf> {
    let of = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let dir = of("XDG_CONFIG_HOME").map(|config| config.join("narad"));
    Some(dir.or_else(|| Some(of("HOME")?.join(".narad")))?.join("contexts.json"))
}

fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let dir = path.parent().unwrap_or(Path::new("."));
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let unfinished = path.with_extension("json.new");
    match fs::remove_file(&unfinished) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&unfinished)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&unfinished, path)?;
    fs::File::open(dir)?.sync_all()
}
