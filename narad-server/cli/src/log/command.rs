//! The subcommands of `narad log`.

use std::sync::Arc;

use clap::Subcommand;
use narad_core::{
    disk::{Disk, OsDisk},
    plugin::Registry,
};

use super::{Reader, dump, verify};
use crate::{
    error::{CliError, Outcome},
    output::Output,
    terminal::block_on,
};

/// Opens the bucket at a URL for reading. File paths begin with the URL. It is called within a tokio runtime and may
/// block.
pub type OpenBucket = fn(&str) -> Result<Arc<dyn Disk>, CliError>;

/// The subcommands of `narad log`.
#[derive(Debug, Subcommand)]
pub enum LogCommand {
    /// Print every record of a partition, one JSON object per line
    Dump(dump::DumpArgs),
    /// Check every frame of a partition, a topic or a data directory
    Verify(verify::VerifyArgs),
}

/// Runs the command.
pub(crate) fn run(
    command: LogCommand,
    registry: &Registry,
    open_bucket: OpenBucket,
    out: &mut Output,
) -> Result<Outcome, CliError> {
    let examine = |disk, out| {
        let reader = Reader { registry, disk };
        match &command {
            LogCommand::Dump(args) => dump::run(args, &reader, out),
            LogCommand::Verify(args) => verify::run(args, &reader, out),
        }
    };
    let (LogCommand::Dump(dump::DumpArgs { dir, .. }) | LogCommand::Verify(verify::VerifyArgs { dir })) =
        &command;
    match dir.to_str().filter(|dir| dir.contains("://")) {
        Some(url) => block_on(async { tokio::task::block_in_place(|| examine(open_bucket(url)?, out)) }),
        None => examine(Arc::new(OsDisk), out),
    }
}
