//! Settings given on the command line.

use std::path::PathBuf;

/// The settings from the command line of `serve`. They override every other layer.
#[derive(Debug, Clone, Default)]
pub struct Overrides {
    /// Turns security off, listens only on loopback, and stores data under the home directory by default.
    pub dev: bool,
    /// The configuration file: TOML or JSON, by extension.
    pub config: Option<PathBuf>,
    /// The address to listen on: `HOST:PORT` or `:PORT`. Port 0 picks a free port.
    pub addr: Option<String>,
    /// The data directory.
    pub data_dir: Option<PathBuf>,
    /// The URL of the object store that keeps the data directory.
    pub bucket: Option<String>,
    /// Takes the bucket over at once, even if another broker uses it.
    pub take_over: bool,
    /// Waits for the active broker even if it has the same name as this one.
    pub standby: bool,
}
