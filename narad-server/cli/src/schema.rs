//! `narad topic schema`: shows the versions of a topic's JSON Schema. Also reads the file of a new version.

use std::{
    io,
    path::{Path, PathBuf},
};

use clap::Args;
use narad_core::internal::text;
use serde_json::value::RawValue;

use crate::{client::Client, error::CliError, output::Output};

/// A larger file does not fit into a request. Below this size, the broker applies its own limit.
const MAX_FILE_BYTES: usize = 1 << 20;

/// Which schema to show.
#[derive(Debug, Args)]
pub struct SchemaArgs {
    /// The topic
    topic: String,
    /// Show this version instead of the current one
    #[arg(long = "at", value_name = "VERSION")]
    at: Option<u32>,
    /// Remove the schema with all its versions: the topic then accepts any message
    #[arg(long, conflicts_with = "at")]
    remove: bool,
}

/// Prints a version of the schema as it was given. With `--json`, prints all versions, or the requested one.
/// With `--remove`, removes the schema first.
pub(super) async fn show(args: &SchemaArgs, client: &Client, out: &mut Output) -> Result<(), CliError> {
    let SchemaArgs { topic, at, remove } = args;
    if *remove {
        client.remove_schema(topic).await?;
        if !out.is_json() {
            return Ok(out.line(format_args!("removed the schema of {topic}; it accepts any message"))?);
        }
    }
    let mut found = client.schemas(topic).await?;
    if let Some(version) = at {
        found.versions.retain(|one| one.version == *version);
        if found.versions.is_empty() {
            return Err(CliError::Usage(format!("topic {topic} has no version {version} of a schema")));
        }
    }
    if out.is_json() {
        return Ok(out.object(&found)?);
    }
    let shown = at.unwrap_or(found.version);
    match found.versions.iter().find(|one| one.version == shown) {
        Some(one) => Ok(out.json_text(one.schema.get())?),
        None => {
            out.remark(format_args!(
                "{topic} has no schema; `narad topic edit {topic} --schema FILE` gives it one"
            ));
            Ok(())
        }
    }
}

/// A file with a JSON Schema. The broker checks whether the schema is valid.
#[derive(Debug, Clone, Args)]
pub(super) struct SchemaFile {
    /// Use this JSON Schema: every message must be valid against it
    #[arg(long = "schema", value_name = "FILE")]
    file: Option<PathBuf>,
}

impl SchemaFile {
    /// Reads the file, if one was given.
    ///
    /// # Errors
    /// The file cannot be read or is not JSON.
    pub(super) fn read(&self) -> Result<Option<Box<RawValue>>, CliError> {
        self.file.as_deref().map(read).transpose()
    }
}

fn read(path: &Path) -> Result<Box<RawValue>, CliError> {
    let refuse = |reason: String| CliError::Usage(format!("{}: {reason}", path.display()));
    let json = text::read_file(path, MAX_FILE_BYTES).map_err(|error| match error.kind() {
        io::ErrorKind::FileTooLarge => {
            refuse(format!("{error}; a schema has at most 65536 without white space"))
        }
        _ => refuse(error.to_string()),
    })?;
    serde_json::from_str(&json).map_err(|error| refuse(format!("not JSON: {error}")))
}
